/* Lists the messages of a recording: `Scanner` of zactor/recording/scan.py in C. That file describes the rows.

   A file may hold anything. All reading goes through `take`, which never leaves the record: beyond its end, and at a
   value of another type, the reader turns bad and gives zeros. */

#include "_tape.c" /* for its checksum */
#include <setjmp.h>
#include <sys/mman.h>

enum { HEAD, RECEIVED, SENT, MAIL, TAKEN, SETTLED, INPUT, OUTPUTS, DROPPED, CHECKPOINT };
enum { HANDLER = 11, LAP, IDLE, WAITING, POSTED, STALLED };
enum { SUSPENDED, HOLDING, FINISHED, QUEUED, BEGUN, BATCHED };
enum {
    ASK = 1, TIMER = 2, FAR = 4, LEFT = 8, ERROR = 16, DEAD = 32, WITHDRAWN = 64, CANCELLED = 128, AWAITS = 256,
    OPEN = 512, UNSURE = 1024, RENEWED = 2048, KEPT = 4096, JOB = 8192, STREAM = 16384, ATTEMPT = 32768,
    FOR_ENTITY = 65536
};
#define IN_HANDLER 0
#define ACCEPTANCE 8
#define SEQUENCE_BITS 42
#define COUNTER_BITS 16
#define ANY_TARGET UINT32_MAX
#define NAMES_MAX 512
#define LETTERS_MAX 128
#define DROPS_BACK 256
#define RECENT_ROWS 32
#define UNKNOWN_MAX 65536
#define NOBODY UINT64_MAX

typedef struct {
    uint64_t id, cause, root, stamp, sent, framed, handled, ended, answered, settled, time_left, body, answer;
    uint32_t sender, target, kind, place, flags, batch, first, last;
} Message;
typedef struct { uint64_t sequence, stamp, now, end; uint32_t actor, is_boot; } Turn;
typedef struct { const uint8_t *at, *end; int bad; } Reader;
typedef struct { const uint8_t *bytes; size_t size; } Text;
typedef struct { PyObject *array; char *bytes; size_t size, room; } Table;
typedef struct { uint64_t *rows; size_t head, size, room; } Queue;
typedef struct { Text text; Queue frames, box; size_t offered; } Name;

typedef struct {
    const uint8_t *content;
    Table rows, turns, places, silences;
    Name **names;
    uint32_t *slots, count, room; /* a hash table of names: their numbers plus 1 */
    uint64_t *by_id, by_id_count, by_id_room; /* a hash table of the first rows: their numbers plus 1 */
    uint64_t now, damaged;
    uint32_t record, actor; /* the index of the present record, and the actor of the present turn */
    int is_in_turn, has_early_asks;
    Queue served; /* the messages of the present turn whose ends a further lap moves */
    jmp_buf full;
} Scan;

#define ROW(row) ((Message *)scan->rows.bytes + (row))
#define ROW_COUNT (scan->rows.size / sizeof(Message))
#define TURN(turn) ((Turn *)scan->turns.bytes + (turn))
#define TURN_COUNT (scan->turns.size / sizeof(Turn))
#define IS(text, word) ((text).size == sizeof word - 1 && !memcmp((text).bytes, word, sizeof word - 1))

/* --- msgpack */
static inline const uint8_t *take(Reader *reader, uint64_t size)
{
    if (size > (uint64_t)(reader->end - reader->at)) {
        reader->at = reader->end, reader->bad = 1;
        return NULL;
    }
    return (reader->at += size) - size;
}

static inline uint64_t spoil(Reader *reader) { return (uintptr_t)take(reader, UINT64_MAX); }
static inline uint8_t peek(Reader *reader) { return reader->at < reader->end ? *reader->at : 0xc1; }
static inline int is_array(Reader *reader) { return peek(reader) >> 4 == 9 || (peek(reader) | 1) == 0xdd; }
static inline int took_nil(Reader *reader) { return peek(reader) == 0xc0 && reader->at++; }

static inline uint64_t big(Reader *reader, unsigned size)
{
    const uint8_t *bytes = take(reader, size);
    uint64_t value = 0;
    if (bytes && size == 8)
        return memcpy(&value, bytes, 8), big_endian(value);
    while (bytes && size--)
        value = value << 8 | *bytes++;
    return value;
}

static inline uint64_t number(Reader *reader)
{
    uint8_t first = big(reader, 1);
    return first < 0x80 ? first : first >> 2 == 0xcc >> 2 ? big(reader, 1 << (first & 3)) : spoil(reader);
}

static inline uint64_t array(Reader *reader)
{
    uint8_t first = big(reader, 1);
    return first >> 4 == 9 ? first & 15 : (first | 1) == 0xdd ? big(reader, 2 << (first & 1)) : spoil(reader);
}

/* A text or bytes; nil is an empty one. */
static inline Text text(Reader *reader)
{
    uint8_t first = big(reader, 1);
    uint64_t size = first >> 5 == 5 ? first & 31 : first == 0xc0 ? 0
        : (uint8_t)(first - 0xd9) < 3 ? big(reader, 1 << (first - 0xd9))
        : (uint8_t)(first - 0xc4) < 3 ? big(reader, 1 << (first - 0xc4)) : spoil(reader);
    const uint8_t *bytes = take(reader, size);
    return bytes ? (Text){bytes, size} : (Text){reader->end, 0};
}

static void skip(Reader *reader, uint64_t count)
{
    for (; count && !reader->bad; count--) {
        uint8_t first = big(reader, 1);
        switch (first) {
        case 0x80 ... 0x8f: count += 2 * (first & 15); break;
        case 0x90 ... 0x9f: count += first & 15; break;
        case 0xa0 ... 0xbf: take(reader, first & 31); break;
        case 0xc4 ... 0xc6: take(reader, big(reader, 1 << (first - 0xc4))); break;
        case 0xc7 ... 0xc9: take(reader, big(reader, 1 << (first - 0xc7)) + 1); break;
        case 0xca ... 0xd3: take(reader, 1 << (first & 3)); break;
        case 0xd4 ... 0xd8: take(reader, 1 + (1 << (first - 0xd4))); break;
        case 0xd9 ... 0xdb: take(reader, big(reader, 1 << (first - 0xd9))); break;
        case 0xdc ... 0xdd: count += big(reader, 2 << (first & 1)); break;
        case 0xde ... 0xdf: count += 2 * big(reader, 2 << (first & 1)); break;
        }
    }
}

static uint64_t place(Scan *scan, const uint8_t *start, size_t size)
{
    return size >> 24 ? 0 : (uint64_t)(start - scan->content) << 24 | size;
}

static uint64_t body(Scan *scan, Reader *reader)
{
    const uint8_t *start = reader->at;
    skip(reader, 1);
    return place(scan, start, reader->at - start);
}

/* --- memory */
static void *got(Scan *scan, void *memory)
{
    if (memory == NULL)
        longjmp(scan->full, 1);
    return memory;
}

static void grow(Scan *scan, Table *table, size_t room)
{
    PyGILState_STATE state = PyGILState_Ensure();
    table->bytes = PyByteArray_Resize(table->array, table->room = room) ? NULL : PyByteArray_AS_STRING(table->array);
    PyGILState_Release(state);
    got(scan, table->bytes);
#ifdef MADV_HUGEPAGE
    if (room >> 22) /* else the faults of new pages take longer than the scan */
        madvise((void *)((uintptr_t)table->bytes & ~(uintptr_t)4095), room + 1, MADV_HUGEPAGE);
#endif
}

static inline uint64_t add(Scan *scan, Table *table, const void *row, size_t size)
{
    if (table->size + size > table->room)
        grow(scan, table, 4 * table->room + 4096);
    memcpy(table->bytes + table->size, row, size);
    return (table->size += size) / size - 1;
}

static void push(Scan *scan, Queue *queue, uint64_t row)
{
    if (queue->head == queue->size)
        queue->head = queue->size = 0;
    if (queue->size == queue->room)
        queue->rows = got(scan, realloc(queue->rows, 8 * (queue->room = 2 * queue->room + 4)));
    queue->rows[queue->size++] = row;
}

static uint32_t *slot_of(Scan *scan, Text text)
{
    for (uint32_t at = checksum(text.bytes, text.size, 0);; at++) {
        uint32_t *slot = scan->slots + (at & (scan->room - 1));
        Text known = *slot ? scan->names[*slot - 1]->text : text;
        if (known.size == text.size && !memcmp(known.bytes, text.bytes, text.size))
            return slot;
    }
}

static uint32_t name(Scan *scan, Text text)
{
    if (2 * scan->count >= scan->room) {
        scan->room = scan->room ? 2 * scan->room : 64;
        scan->names = got(scan, realloc(scan->names, scan->room * sizeof(Name *)));
        scan->slots = memset(got(scan, realloc(scan->slots, (size_t)scan->room * 4)), 0, (size_t)scan->room * 4);
        for (uint32_t each = 0; each < scan->count; each++)
            *slot_of(scan, scan->names[each]->text) = each + 1;
    }
    uint32_t *slot = slot_of(scan, text);
    if (!*slot) {
        add(scan, &scan->places, &(uint64_t){place(scan, text.bytes, text.size)}, 8);
        (scan->names[scan->count] = got(scan, calloc(1, sizeof(Name))))->text = text;
        *slot = ++scan->count;
    }
    return *slot - 1;
}

/* --- rows */
static inline uint32_t key_of(const Message *message) { return message->flags & ASK ? ANY_TARGET : message->target; }

static uint64_t *slot_by_id(Scan *scan, uint32_t key, uint64_t id)
{
    for (uint64_t at = (id + ((uint64_t)key << 32)) * 0x9e3779b97f4a7c15 >> 24;; at++) {
        uint64_t *slot = scan->by_id + (at & (scan->by_id_room - 1));
        if (!*slot || (ROW(*slot - 1)->id == id && key_of(ROW(*slot - 1)) == key))
            return slot;
    }
}

/* The newest row of an ask, or of a tell that reached `target`, or NOBODY. It is mostly one of the last rows, so the
   hash table is filled only when it is needed. */
static uint64_t row_by_id(Scan *scan, uint32_t target, uint64_t id)
{
    uint64_t count = ROW_COUNT;
    for (uint64_t row = count; row-- && row + RECENT_ROWS >= count;)
        if (ROW(row)->id == id && (ROW(row)->flags & ASK || (ROW(row)->target == target && !(ROW(row)->flags & LEFT))))
            return row;
    if (2 * count >= scan->by_id_room) {
        for (scan->by_id_room = 64; scan->by_id_room <= 4 * count;)
            scan->by_id_room *= 2;
        free(scan->by_id), scan->by_id = NULL, scan->by_id_count = 0;
        scan->by_id = got(scan, calloc(scan->by_id_room, 8));
    }
    for (; scan->by_id_count < count; scan->by_id_count++)
        if ((ROW(scan->by_id_count)->flags & (ASK | LEFT)) != LEFT)
            *slot_by_id(scan, key_of(ROW(scan->by_id_count)), ROW(scan->by_id_count)->id) = scan->by_id_count + 1;
    uint64_t found = *slot_by_id(scan, ANY_TARGET, id);
    return (found ? found : *slot_by_id(scan, target, id)) - 1;
}

/* The row of a message to which the present record adds a fact, or NULL. */
static Message *changed(Scan *scan, uint64_t row)
{
    if (row == NOBODY)
        return NULL;
    ROW(row)->last = scan->record;
    return ROW(row);
}

static uint64_t sending_time(Scan *scan, const Message *message)
{
    size_t count = TURN_COUNT, low = count > 2 && TURN(count - 2)->sequence < message->id ? count - 1 : 0;
    for (size_t high = count; low < high;)
        if (TURN((low + high) / 2)->sequence < message->id)
            low = (low + high) / 2 + 1;
        else
            high = (low + high) / 2;
    Turn *turn = low ? TURN(low - 1) : NULL;
    if (turn == NULL || (turn->sequence ^ message->id) >> SEQUENCE_BITS)
        return message->flags & LEFT ? scan->now : 0;
    int is_unrecorded = message->flags & FAR && (turn->stamp ^ message->stamp) >> COUNTER_BITS;
    return is_unrecorded && turn->actor != message->sender ? scan->now : turn->end;
}

static uint64_t add_message(Scan *scan, Message message)
{
    int is_own = (message.flags & (FAR | LEFT)) != FAR;
    message.root = message.root ? message.root : message.id;
    message.first = message.last = scan->record;
    message.sent = message.flags & TIMER ? scan->now : is_own ? sending_time(scan, &message) : 0;
    if (!(message.flags & FAR) && TURN_COUNT)
        message.stamp = TURN(TURN_COUNT - 1)->stamp;
    uint64_t row = is_own && message.flags & ASK && scan->has_early_asks ? row_by_id(scan, ANY_TARGET, message.id) : NOBODY;
    if (row == NOBODY)
        return add(scan, &scan->rows, &message, sizeof message);
    message.first = ROW(row)->first, message.settled = ROW(row)->settled, message.answer = ROW(row)->answer;
    message.flags |= ROW(row)->flags & ERROR;
    *ROW(row) = message;
    return row;
}

/* --- asks */
/* The time that an ask has left. A negative one spoils only this copy of the reader, and so counts as 0. */
static inline uint64_t time_left(Reader reader) { return number(&reader); }

/* Reads an `Asked` of a letter, or an `AskRow`, whose chain has one link more and which lacks one field. */
static void ask(Scan *scan, Reader reader, Message *message, int is_row)
{
    uint64_t fields = array(&reader) + is_row;
    message->time_left = is_row ? 0 : time_left(reader), skip(&reader, 1);
    uint64_t links = array(&reader);
    Text words[3] = {0};
    for (uint64_t each = 0; each < links && !reader.bad; each++) {
        array(&reader);
        Text word = text(&reader);
        skip(&reader, 1);
        if (each < 3)
            words[each] = word;
    }
    int is_place = !words[2].size || *words[2].bytes == ':' || *words[2].bytes == '#';
    message->flags |= ASK | (links == 2u + is_row && IS(words[1], "$told") ? KEPT : 0);
    if (links >= 3 && words[1].size && *words[1].bytes == '$' && is_place && !reader.bad)
        message->flags |= ATTEMPT, message->place = name(scan, words[2]);
    skip(&reader, 2 - is_row);
    if (fields > 4 && number(&reader) & ACCEPTANCE)
        message->flags |= JOB;
    if (fields > 5 && peek(&reader) == 0xc3)
        message->flags |= STREAM;
}

static void answer(Scan *scan, uint64_t id, uint64_t content, uint32_t flags)
{
    Message *message = changed(scan, row_by_id(scan, ANY_TARGET, id));
    if (message && !message->answered && !message->settled)
        message->answered = scan->now, message->answer = content, message->flags |= flags;
}

/* --- frames */
static void copies(Scan *scan, Message message, Reader more, uint64_t count)
{
    for (; !more.bad; message.id++, message.body = body(scan, &more)) {
        uint64_t row = add_message(scan, message);
        if (!(message.flags & LEFT))
            push(scan, &scan->names[message.target]->frames, row);
        if (!count--)
            break;
    }
}

/* The calls of a bundle. `message` has the id of the first one, and all that they have in common. */
static void calls(Scan *scan, Reader *reader, const Text *names, uint64_t known, Message message)
{
    array(reader), skip(reader, 2);
    for (uint64_t count = array(reader); count && !reader->bad; count--, message.id++) {
        uint64_t fields = array(reader), kind = number(reader), sender = number(reader);
        message.cause = number(reader), message.root = number(reader), message.body = body(scan, reader);
        message.time_left = time_left(*reader), skip(reader, 2);
        message.place = name(scan, text(reader)), skip(reader, fields - 8);
        if (reader->bad || kind >= known || sender >= known) {
            spoil(reader);
            return;
        }
        message.kind = name(scan, names[kind]), message.sender = name(scan, names[sender]);
        copies(scan, message, *reader, 0);
    }
}

static void answers(Scan *scan, Reader *reader)
{
    for (uint64_t count = array(reader); count && !reader->bad; count--) {
        uint64_t fields = array(reader), id, content;
        number(reader), id = number(reader), number(reader), content = body(scan, reader), skip(reader, fields - 4);
        if (!reader->bad)
            answer(scan, id, content, 0);
    }
}

static void letter(Scan *scan, Reader *reader, const Text *names, uint64_t known, uint32_t flags)
{
    uint64_t fields = array(reader), kind = number(reader), target = number(reader), sender = number(reader), count = 0;
    Message message = {.id = number(reader), .framed = scan->now, .flags = flags};
    message.cause = number(reader), message.root = number(reader);
    message.stamp = number(reader), message.body = body(scan, reader);
    if (fields > 8 && !took_nil(reader))
        ask(scan, *reader, &message, 0), skip(reader, 1);
    Reader more = *reader;
    if (fields > 12)
        skip(&more, 3), count = array(&more);
    skip(reader, fields > 9 ? fields - 9 : 0);
    if (reader->bad || kind >= known || target >= known || sender >= known || count > LETTERS_MAX) {
        spoil(reader);
    } else if (fields > 14 && IS(names[kind], "$calls")) {
        message.flags |= ASK | ATTEMPT, message.target = name(scan, names[target]);
        skip(&more, count), calls(scan, &more, names, known, message);
        reader->bad |= more.bad;
    } else if (fields > 14 && IS(names[kind], "$answers")) {
        skip(&more, count + 1), answers(scan, &more);
        reader->bad |= more.bad;
    } else if (names[kind].size && *names[kind].bytes == '$') {
        Text word = {names[kind].bytes, names[kind].size < 6 ? 0 : 6};
        if (IS(word, "$reply") || IS(word, "$error"))
            answer(scan, message.id, message.body, IS(word, "$error") ? ERROR : 0);
    } else {
        message.kind = name(scan, names[kind]), message.sender = name(scan, names[sender]);
        const uint8_t *start = names[target].bytes, *end = start + names[target].size, *stop;
        do { /* a published letter has a comma after each of its targets */
            stop = start < end && end[-1] == ',' ? memchr(start, ',', end - start) : end;
            message.target = name(scan, (Text){start, stop - start});
            copies(scan, message, more, count);
        } while ((start = stop + 1) < end);
    }
}

static void frame(Scan *scan, Reader *entry, int came)
{
    skip(entry, 2);
    uint64_t heard = number(entry);
    Text whole = text(entry), names[NAMES_MAX];
    if (came)
        scan->now = heard;
    if (!whole.size)
        return;
    Reader reader = {whole.bytes, whole.bytes + whole.size, 0};
    array(&reader), skip(&reader, 2);
    uint32_t flags = FAR | (came ? 0 : LEFT) | (number(&reader) == 1 ? RENEWED : 0);
    skip(&reader, 1);
    uint64_t known = array(&reader);
    if (known > NAMES_MAX)
        known = spoil(&reader);
    for (uint64_t each = 0; each < known; each++)
        names[each] = text(&reader);
    for (uint64_t count = array(&reader); count && !reader.bad; count--)
        letter(scan, &reader, names, known, flags);
    entry->bad |= reader.bad;
}

/* --- mailboxes: `RecordedMailbox` of mailbox.py. `frames` has the arrived messages, and `box` the listed ones. */
static uint64_t push_placeholders(Scan *scan, Queue *queue, uint64_t count)
{
    count = count < UNKNOWN_MAX ? count : UNKNOWN_MAX;
    for (uint64_t each = 0; each < count; each++)
        push(scan, queue, NOBODY);
    return count;
}

static uint64_t pop_until(Scan *scan, Queue *queue, uint64_t id)
{
    for (size_t at = queue->head; at < queue->size; at++)
        if (queue->rows[at] != NOBODY && ROW(queue->rows[at])->id == id && !(ROW(queue->rows[at])->flags & DEAD))
            return queue->head = at + 1, queue->rows[at];
    return NOBODY;
}

static void from_frames(Scan *scan, uint32_t target, uint64_t first, uint64_t count)
{
    Name *actor = scan->names[target];
    Queue *frames = &actor->frames;
    uint64_t row = pop_until(scan, frames, first);
    if (row == NOBODY) /* the message was deferred, and is back; or its frame is not in the recording */
        row = row_by_id(scan, target, first);
    for (size_t at = frames->head; row == NOBODY && count > 1 && at < frames->size; at++)
        ROW(frames->rows[at])->flags |= ROW(frames->rows[at])->flags & DEAD ? 0 : UNSURE;
    push(scan, &actor->box, row);
    while (row != NOBODY && count > 1 && frames->head < frames->size)
        if (!(ROW(frames->rows[frames->head++])->flags & DEAD))
            push(scan, &actor->box, frames->rows[frames->head - 1]), count--;
    if (count > 1)
        push_placeholders(scan, &actor->box, count - 1);
}

/* Reads a row of mail up to its body. */
static Message envelope(Scan *scan, Reader *reader, uint32_t target)
{
    Message message = {.id = number(reader), .target = target};
    message.cause = number(reader), message.root = number(reader), message.sender = name(scan, text(reader));
    Text wire = text(reader);
    if (IS(wire, "zactor.Opaque") && peek(reader) == 0x92)
        array(reader), wire = text(reader);
    message.kind = name(scan, wire);
    return message;
}

/* A row of mail that no mailbox lists: a router has taken the message, or the ask waits. */
static void single_row(Scan *scan, Reader row, uint64_t fields, uint32_t target, uint32_t flags)
{
    Message message = envelope(scan, &row, target);
    message.body = body(scan, &row), message.flags = flags;
    if (fields > 6 && is_array(&row))
        ask(scan, row, &message, 1);
    if (!row.bad)
        add_message(scan, message);
}

/* A row of mail. With `before`, it may repeat a message of that queue or of a frame. */
static void mail_row(Scan *scan, Reader *reader, uint32_t target, Queue *before)
{
    Name *actor = scan->names[target];
    uint64_t fields = array(reader), row = NOBODY;
    Message message = envelope(scan, reader, target);
    if (before && (row = pop_until(scan, before, message.id)) == NOBODY)
        row = pop_until(scan, &actor->frames, message.id);
    for (uint64_t count = fields == 7 ? array(reader) : 1; count && !reader->bad; count--, message.id++) {
        message.body = body(scan, reader);
        if (fields > 7 && is_array(reader))
            ask(scan, *reader, &message, 1);
        push(scan, &actor->box, row != NOBODY ? row : add_message(scan, message));
    }
    skip(reader, fields - 6);
}

static void mailbox(Scan *scan, Reader *reader, uint32_t target)
{
    if (took_nil(reader))
        return;
    Name *actor = scan->names[target];
    Queue before = actor->box;
    actor->box = (Queue){0}, actor->offered = 0;
    for (uint64_t count = array(reader); count && !reader->bad; count--)
        mail_row(scan, reader, target, &before);
    free(before.rows);
}

/* --- handlers */
static void serve(Scan *scan, uint64_t row)
{
    if (changed(scan, row))
        ROW(row)->ended = scan->now, push(scan, &scan->served, row);
}

static void begin(Scan *scan, uint64_t row)
{
    Message *message = changed(scan, row);
    if (message == NULL)
        return;
    message->handled = scan->now, message->ended = 0, message->flags &= ~(DEAD | WITHDRAWN | UNSURE);
    if (!(message->flags & ATTEMPT))
        serve(scan, row);
}

static void put_back(Scan *scan, uint64_t row)
{
    if (row != NOBODY)
        ROW(row)->handled = ROW(row)->ended = 0;
}

static void end_turn(Scan *scan) { scan->is_in_turn = 0, scan->served.head = scan->served.size; }

static void break_turn(Scan *scan)
{
    for (size_t at = scan->served.head; at < scan->served.size; at++)
        if (!(ROW(scan->served.rows[at])->flags & (AWAITS | CANCELLED | DEAD)))
            ROW(scan->served.rows[at])->ended = 0;
    end_turn(scan);
}

static size_t served_at(Scan *scan, uint64_t id)
{
    size_t at = scan->served.head;
    while (at < scan->served.size && ROW(scan->served.rows[at])->id != id)
        at++;
    return at;
}

static void lap(Scan *scan, uint64_t id, uint64_t work)
{
    Queue *served = &scan->served;
    if (!scan->is_in_turn)
        return;
    TURN(TURN_COUNT - 1)->end = scan->now;
    if (work == IN_HANDLER) {
        size_t at = served_at(scan, id);
        while (at > served->head && at < served->size && ROW(served->rows[at])->batch)
            at--;
        served->head = at;
    }
    for (size_t at = served->head; at < served->size; at++)
        if (ROW(served->rows[at])->ended)
            changed(scan, served->rows[at])->ended = scan->now;
}

static void handler(Scan *scan, uint64_t state, uint64_t id, uint64_t count)
{
    uint64_t row = id && state <= BATCHED ? row_by_id(scan, scan->actor, id) : NOBODY;
    if (!changed(scan, row))
        return;
    if (state == FINISHED) {
        serve(scan, row);
    } else if (state == QUEUED) {
        put_back(scan, row);
    } else if (state == BEGUN) {
        begin(scan, row);
    } else if (state == BATCHED) {
        for (size_t at = served_at(scan, id) + 1; at < scan->served.size && count > 1; at++, count--)
            ROW(scan->served.rows[at])->batch = row + 1;
    } else {
        ROW(row)->flags |= AWAITS, ROW(row)->ended = 0;
    }
}

static void mail(Scan *scan, Reader *reader, uint32_t target)
{
    Name *actor = scan->names[target];
    uint64_t offered = number(reader), first;
    if (peek(reader) == 0x81)
        reader->at++, first = number(reader), from_frames(scan, target, first, number(reader));
    else if (!took_nil(reader))
        for (uint64_t count = array(reader); count && !reader->bad; count--)
            is_array(reader) ? mail_row(scan, reader, target, NULL) : from_frames(scan, target, number(reader), 1);
    Queue *box = &actor->box;
    size_t listed = box->size - box->head;
    if (offered > listed) { /* the messages at the head were listed by entries that are overwritten */
        size_t missing = push_placeholders(scan, box, offered - listed);
        memmove(box->rows + box->head + missing, box->rows + box->head, listed * sizeof *box->rows);
        memset(box->rows + box->head, 0xff, missing * sizeof *box->rows); /* NOBODY */
    }
    for (actor->offered = 0; actor->offered < offered && actor->box.head < actor->box.size; actor->offered++)
        begin(scan, actor->box.rows[actor->box.head++]);
}

static void settled(Scan *scan, Reader *reader)
{
    for (uint64_t count = array(reader); count && !reader->bad; count--) {
        Reader row = *reader;
        skip(reader, 1);
        int has_content = is_array(&row);
        if (has_content && (array(&row) < 3 || took_nil(&row)))
            continue;
        uint64_t id = number(&row);
        Text how = has_content ? text(&row) : (Text){row.end, 0};
        if (row.bad || IS(how, "value") || !(id >> SEQUENCE_BITS))
            continue;
        uint64_t found = row_by_id(scan, ANY_TARGET, id);
        if (found == NOBODY && IS(how, "error"))
            found = add_message(scan, (Message){.id = id, .flags = ASK}), scan->has_early_asks = 1;
        Message *message = changed(scan, found);
        if (message == NULL)
            continue;
        message->settled = scan->now;
        if (IS(how, "opaque"))
            array(&row), skip(&row, 1);
        if (has_content)
            message->answer = body(scan, &row), message->flags = (message->flags & ~ERROR) | (IS(how, "error") ? ERROR : 0);
    }
}

static void input(Scan *scan, Reader *reader, uint32_t target)
{
    Text kind = text(reader);
    uint64_t fields = array(reader);
    Reader values = *reader;
    skip(reader, fields);
    if (IS(kind, "boot") && fields >= 6) {
        if (scan->is_in_turn && scan->actor == target)
            TURN(TURN_COUNT - 1)->is_boot = 1;
        skip(&values, 5), mailbox(scan, &values, target);
    } else if (IS(kind, "timer") && fields >= 6) {
        Message message = {.cause = number(&values), .sender = target, .target = target, .flags = TIMER};
        message.root = number(&values), skip(&values, 1);
        message.kind = name(scan, text(&values)), message.body = body(scan, &values), message.id = number(&values);
        begin(scan, add_message(scan, message));
    } else if (IS(kind, "routed") && fields >= 8) {
        skip(&values, 2), single_row(scan, values, fields - 2, target, LEFT | FOR_ENTITY);
    } else if (IS(kind, "handled") && fields >= 6) {
        skip(&values, 5), serve(scan, row_by_id(scan, scan->actor, number(&values)));
    } else if (IS(kind, "cancel") && fields >= 1) {
        Message *message = changed(scan, row_by_id(scan, target, number(&values)));
        if (message)
            message->flags |= CANCELLED, message->ended = message->flags & AWAITS ? message->ended : scan->now;
    }
    reader->bad |= values.bad;
}

static void dropped(Scan *scan, Reader *reader)
{
    uint64_t first = number(reader), target = name(scan, text(reader)), count = number(reader);
    Queue *box = &scan->names[target]->box;
    for (size_t at = box->head; !count && at < box->size; at++) /* a count of 0: it was withdrawn from the mailbox */
        if (box->rows[at] != NOBODY && ROW(box->rows[at])->id == first) {
            changed(scan, box->rows[at])->flags |= WITHDRAWN, ROW(box->rows[at])->ended = scan->now;
            memmove(box->rows + at, box->rows + at + 1, (--box->size - at) * sizeof *box->rows);
            return;
        }
    for (uint64_t each = 0; each < count && each < DROPS_BACK; each++) {
        Message *message = changed(scan, row_by_id(scan, target, first + each));
        if (message)
            message->flags |= DEAD, message->ended = scan->now;
    }
}

static void turn(Scan *scan, Reader *reader, uint32_t actor)
{
    Turn turn = {.actor = actor};
    array(reader), turn.sequence = number(reader), number(reader), turn.stamp = number(reader);
    turn.end = turn.now = number(reader);
    if (scan->is_in_turn && TURN(TURN_COUNT - 1)->stamp == turn.stamp)
        return;
    end_turn(scan), add(scan, &scan->turns, &turn, sizeof turn);
    scan->now = turn.now, scan->actor = actor, scan->is_in_turn = 1;
}

static void entry(Scan *scan, Reader *reader)
{
    uint64_t fields = array(reader), kind = number(reader), used = 1;
    uint32_t target = (kind >= MAIL && kind <= INPUT) || kind == CHECKPOINT ? name(scan, text(reader)) : 0;
    if ((kind == MAIL || kind == SETTLED || kind == INPUT) && !took_nil(reader))
        turn(scan, reader, target);
    switch (kind) {
    case RECEIVED: case SENT: frame(scan, reader, kind == RECEIVED), used = 5; break;
    case MAIL: mail(scan, reader, target), used = 5; break;
    case SETTLED: settled(scan, reader), used = 4; break;
    case INPUT: input(scan, reader, target), used = 5; break;
    case CHECKPOINT: skip(reader, 6), mailbox(scan, reader, target), used = 9; break;
    case IDLE: end_turn(scan); break;
    case LAP: {
        scan->now = number(reader), used = 5;
        uint64_t id = number(reader);
        add(scan, &scan->silences, (uint64_t[]){scan->now, number(reader)}, 16);
        lap(scan, id, number(reader));
        break;
    }
    case STALLED: {
        uint64_t end = number(reader);
        add(scan, &scan->silences, (uint64_t[]){end, number(reader)}, 16), used = 3;
        break;
    }
    case HANDLER: {
        uint64_t state = number(reader), id = number(reader);
        used = state == BATCHED ? 4 : 3;
        handler(scan, state, id, state == BATCHED ? number(reader) : 0);
        break;
    }
    case POSTED: {
        target = name(scan, text(reader)), used = 3, scan->has_early_asks = 1;
        uint32_t flags = big(reader, 1) == 0xc3 ? 0 : LEFT;
        Reader row = *reader;
        uint64_t count = array(&row);
        single_row(scan, row, count, target, flags);
        break;
    }
    case DROPPED:
        if (fields >= 4)
            dropped(scan, reader), used = 4;
        break;
    case TAKEN: {
        Name *actor = scan->names[target];
        for (uint64_t count = number(reader); actor->offered > count; actor->offered--)
            put_back(scan, actor->box.rows[--actor->box.head]);
        used = 3;
    }
    }
    skip(reader, fields - used);
}

static void finish(Scan *scan)
{
    size_t kept = 0;
    break_turn(scan);
    for (Message *message = ROW(0); message < ROW(ROW_COUNT); message++) {
        if (message->batch && !(message->flags & CANCELLED)) { /* so far, `batch` is the first one's row plus 1 */
            Message *first = ROW(message->batch - 1);
            message->ended = first->ended, message->last = first->last, message->flags |= first->flags & AWAITS;
        }
        message->batch = message->batch != 0;
        int has_answer = message->settled || (message->answered && !(message->flags & LEFT));
        if (message->flags & ASK ? !has_answer : !message->ended && !(message->flags & LEFT))
            message->flags |= OPEN;
    }
    for (size_t row = 0; scan->has_early_asks && row < ROW_COUNT; row++)
        if (ROW(row)->kind)
            *ROW(kept++) = *ROW(row);
    if (scan->has_early_asks)
        scan->rows.size = kept * sizeof(Message);
}

static void segment(Scan *scan, uint32_t ordinal, Reader records)
{
    uint32_t header[2];
    for (const uint8_t *bytes; (bytes = take(&records, HEADER)) && (memcpy(header, bytes, HEADER), header[1]);
         scan->record++) {
        if ((bytes = take(&records, header[1])) == NULL || checksum(bytes, header[1], ordinal) != header[0]) {
            scan->damaged++, break_turn(scan);
            continue;
        }
        Reader reader = {bytes, bytes + header[1], 0};
        for (uint64_t count = array(&reader); count && !reader.bad; count--)
            entry(scan, &reader);
        scan->damaged += reader.bad;
    }
}

static int segments(Scan *scan, size_t size, const char *places, size_t count)
{
    if (setjmp(scan->full))
        return -1;
    name(scan, (Text){scan->content, 0});
    for (size_t each = 0; each < count; each++) {
        uint64_t at[3];
        memcpy(at, places + sizeof at * each, sizeof at);
        if (at[1] <= at[2] && at[2] <= size)
            segment(scan, (uint32_t)at[0], (Reader){scan->content + at[1], scan->content + at[2], 0});
    }
    finish(scan);
    return 0;
}

/* scan(content, segments, rows, turns, names, silences): fills four bytearrays; returns the damage. */
static PyObject *scan_of(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    Scan scan = {0};
    Py_buffer content, places;
    Table *tables[] = {&scan.rows, &scan.turns, &scan.places, &scan.silences};
    if (!PyArg_ParseTuple(arguments, "y*y*YYYY", &content, &places, &scan.rows.array, &scan.turns.array,
            &scan.places.array, &scan.silences.array))
        return NULL;
    int failed;
    scan.content = content.buf;
    Py_BEGIN_ALLOW_THREADS
    failed = segments(&scan, content.len, places.buf, places.len / 24);
    Py_END_ALLOW_THREADS
    for (int each = 0; each < 4 && !failed; each++)
        failed = PyByteArray_Resize(tables[each]->array, tables[each]->size);
    for (uint32_t each = 0; each < scan.count; each++)
        free(scan.names[each]->frames.rows), free(scan.names[each]->box.rows), free(scan.names[each]);
    free(scan.names), free(scan.slots), free(scan.by_id), free(scan.served.rows);
    PyBuffer_Release(&content), PyBuffer_Release(&places);
    return failed ? PyErr_NoMemory() : PyLong_FromUnsignedLongLong(scan.damaged);
}

static int append(PyObject *list, Py_ssize_t value)
{
    PyObject *item = PyLong_FromSsize_t(value);
    int failed = item == NULL || PyList_Append(list, item);
    Py_XDECREF(item);
    return failed;
}

/* records(content, ordinal, first offset): `_records_in` of search.py. */
static PyObject *records_of(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    Py_buffer content;
    unsigned int ordinal, at;
    if (!PyArg_ParseTuple(arguments, "y*II", &content, &ordinal, &at))
        return NULL;
    const uint8_t *start = content.buf, *bytes;
    Reader records = {start, start + content.len, 0};
    PyObject *bounds = PyList_New(0), *damaged = PyList_New(0);
    int failed = bounds == NULL || damaged == NULL || append(bounds, at);
    uint32_t header[2];
    for (take(&records, at); !failed && (bytes = take(&records, HEADER));) {
        memcpy(header, bytes, HEADER);
        if (!header[1] || (bytes = take(&records, header[1])) == NULL)
            break;
        if (checksum(bytes, header[1], ordinal) != header[0])
            failed = append(damaged, PyList_GET_SIZE(bounds) - 1);
        failed = failed || append(bounds, records.at - start);
    }
    PyBuffer_Release(&content);
    PyObject *found = failed ? NULL : PyTuple_Pack(2, bounds, damaged);
    Py_XDECREF(bounds);
    Py_XDECREF(damaged);
    return found;
}

static PyMethodDef scan_functions[] = {
    {"scan", scan_of, METH_VARARGS, NULL}, {"records", records_of, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL}};

static struct PyModuleDef scan_module = {PyModuleDef_HEAD_INIT, "_scan", NULL, 0, scan_functions, NULL, NULL, NULL, NULL};

PyMODINIT_FUNC PyInit__scan(void)
{
    PyObject *tape = PyInit__tape(); /* it prepares the checksum */
    if (tape == NULL)
        return NULL;
    Py_DECREF(tape);
    return created(&scan_module);
}
