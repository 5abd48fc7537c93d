/* Writes records into the mapped file of a recording: `Tape` of zactor/recording/tape.py in C, byte for byte the same.

   A record is encoded on the stack first, since that may call Python, which may write another record meanwhile. From
   then on nothing but this code runs until the record is in the file: its bytes, the zeros behind them, and its header
   last. Whatever it does not know, or has no room for, it leaves to Python: `keep` returns False and has done nothing. */

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <structmember.h>

#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__ /* macOS has no <endian.h> */
#define big_endian(number) (number)
#else
#define big_endian(number) __builtin_bswap64(number)
#endif

#ifndef Py_BEGIN_CRITICAL_SECTION /* before Python 3.13 there is always a GIL */
#define Py_BEGIN_CRITICAL_SECTION(object) {
#define Py_END_CRITICAL_SECTION() }
#endif

#define HEADER 8 /* checksum and size, 4 bytes each; as many zeros stand behind the last record */
#define RECORD_BYTES 32768 /* of a record that is encoded here; others are few */
#define DEPTH 8 /* of tuples in tuples */

typedef struct {
    PyObject_HEAD
    PyObject *encode;
    Py_ssize_t size_max, at, end;
    uint32_t ordinal;
    Py_buffer place; /* its `buf` is NULL when there is none */
} Tape;

/* --- CRC32C, as the crc32c package has it */
static uint32_t table[8][256]; /* by the position of a byte within eight */

/* Advances a CRC by so many zero bits. */
static uint32_t shifted(uint32_t value, int bits)
{
    return bits ? shifted(value >> 1 ^ (value & 1 ? 0x82f63b78 : 0), bits - 1) : value;
}

static uint32_t checksum_anywhere(const uint8_t *bytes, size_t size, uint32_t value)
{
    value = ~value;
    for (; size >= 8; size -= 8, bytes += 8) {
        uint32_t next = 0;
        for (int place = 0; place < 4; place++)
            next ^= table[7 - place][(bytes[place] ^ value >> 8 * place) & 255] ^ table[3 - place][bytes[4 + place]];
        value = next;
    }
    for (; size; size--)
        value = value >> 8 ^ table[0][(value ^ *bytes++) & 255];
    return ~value;
}

static uint32_t (*checksum)(const uint8_t *, size_t, uint32_t) = checksum_anywhere;

#if defined(__x86_64__) && defined(__GNUC__)
__attribute__((target("sse4.2"))) static uint32_t checksum_x86(const uint8_t *bytes, size_t size, uint32_t value)
{
    uint64_t sum = ~value, word;
    for (; size >= 8; size -= 8, bytes += 8) {
        memcpy(&word, bytes, 8);
        sum = __builtin_ia32_crc32di(sum, word);
    }
    for (; size; size--)
        sum = __builtin_ia32_crc32qi((uint32_t)sum, *bytes++);
    return ~(uint32_t)sum;
}
#endif

/* --- msgpack, as msgspec writes it. Each returns 0 when it is done, or -1 when Python has to see to the record. */
typedef struct {
    PyObject *encode;
    size_t size;
    uint8_t bytes[RECORD_BYTES + 9]; /* a number is written with all its bytes, however many count */
} Record;

static int put(Record *record, const void *bytes, size_t size)
{
    if (size > RECORD_BYTES - record->size)
        return -1;
    memcpy(record->bytes + record->size, bytes, size);
    record->size += size;
    return 0;
}

/* A byte that says what follows, and a number of so many bytes. */
static int put_number(Record *record, uint8_t kind, uint64_t number, unsigned size)
{
    if (record->size + size >= RECORD_BYTES)
        return -1;
    number = big_endian(number << (64 - 8 * size) % 64);
    record->bytes[record->size] = kind;
    memcpy(record->bytes + record->size + 1, &number, 8);
    record->size += 1 + size;
    return 0;
}

/* The head of what has a size: short ones are `small` plus their size, others have `kind` for 1 or 2 bytes of it. */
static int put_head(Record *record, uint8_t small, size_t below, uint8_t kind, int has_1, size_t size)
{
    if (size < below)
        return put_number(record, (uint8_t)(small + size), 0, 0);
    if (has_1 && size < 1 << 8)
        return put_number(record, kind, size, 1);
    return put_number(record, (uint8_t)(kind + has_1), size, 2); /* RECORD_BYTES is less than these can say */
}

static int put_int(Record *record, PyObject *value)
{
    int overflow;
    int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow);
    if (overflow > 0) {
        uint64_t large = PyLong_AsUnsignedLongLong(value);
        return PyErr_Occurred() ? -1 : put_number(record, 0xcf, large, 8);
    }
    if (overflow || (number == -1 && PyErr_Occurred()))
        return -1;
    if (number >= -32 && number < 128)
        return put_number(record, (uint8_t)number, 0, 0);
    uint8_t kind = number < 0 ? 0xd0 : 0xcc;
    uint64_t size = number < 0 ? 2 * (uint64_t)~number : (uint64_t)number; /* with the bit of the sign */
    unsigned step = size < 1 << 8 ? 0 : size < 1 << 16 ? 1 : size < 1ull << 32 ? 2 : 3;
    return put_number(record, (uint8_t)(kind + step), (uint64_t)number, 1 << step);
}

static int put_value(Record *record, PyObject *value, int depth)
{
    if (PyLong_CheckExact(value))
        return put_int(record, value);
    if (PyUnicode_CheckExact(value)) {
        Py_ssize_t size;
        const char *text = PyUnicode_AsUTF8AndSize(value, &size);
        if (text == NULL || put_head(record, 0xa0, 32, 0xd9, 1, (size_t)size))
            return -1;
        return put(record, text, (size_t)size);
    }
    if (value == Py_None || value == Py_False || value == Py_True)
        return put_number(record, value == Py_None ? 0xc0 : value == Py_True ? 0xc3 : 0xc2, 0, 0);
    if (PyTuple_CheckExact(value) && depth < DEPTH) {
        Py_ssize_t size = PyTuple_GET_SIZE(value);
        int problem = put_head(record, 0x90, 16, 0xdc, 0, (size_t)size);
        for (Py_ssize_t index = 0; index < size && !problem; index++)
            problem = put_value(record, PyTuple_GET_ITEM(value, index), depth + 1);
        return problem;
    }
    PyObject *encoded = PyObject_CallOneArg(record->encode, value);
    if (encoded == NULL)
        return -1;
    int problem = PyBytes_Check(encoded) ? put(record, PyBytes_AS_STRING(encoded), (size_t)PyBytes_GET_SIZE(encoded)) : -1;
    Py_DECREF(encoded);
    return problem;
}

/* --- `has_secret` of zactor/values/secrets/secret.py */
static int has_secret(const char *bytes, size_t size)
{
    static const char mark[] = "\xf4\x8f\xbf\xbfsecret:"; /* with a digit in place of its last zero */
    for (const char *end = bytes + size; (bytes = memchr(bytes, mark[0], end - bytes)); bytes++) {
        char digit = (size_t)(end - bytes) < sizeof mark ? 0 : bytes[sizeof mark - 1];
        if (digit && !memcmp(bytes, mark, sizeof mark - 1) && strchr("0123456789abcdef", digit))
            return 1;
    }
    return 0;
}

/* --- the tape */
static int write_locked(Tape *tape, const void *first, size_t size, const void *second, size_t more)
{
    size_t whole = size + more;
    if (tape->place.buf == NULL || tape->end < tape->at + HEADER || whole > (size_t)(tape->end - tape->at - HEADER))
        return 0;
    if (has_secret(first, size) || has_secret(second, more))
        return 0;
    uint8_t *start = (uint8_t *)tape->place.buf + tape->at, *bytes = start + HEADER;
    uint32_t header[2] = {checksum(second, more, checksum(first, size, tape->ordinal)), (uint32_t)whole};
    memcpy(bytes, first, size);
    memcpy(bytes + size, second, more);
    memset(bytes + whole, 0, HEADER);
    __atomic_signal_fence(__ATOMIC_SEQ_CST);
    memcpy(start, &header[0], 4);
    __atomic_signal_fence(__ATOMIC_SEQ_CST);
    memcpy(start + 4, &header[1], 4); /* at once, and last: a process that dies before it leaves the end where it was */
    tape->at += HEADER + (Py_ssize_t)whole;
    return 1;
}

/* Without a GIL, the tape's own lock keeps another thread from moving or closing it during a write. */
static int write_record(Tape *tape, const void *first, size_t size, const void *second, size_t more)
{
    int done;
    Py_BEGIN_CRITICAL_SECTION(tape);
    done = write_locked(tape, first, size, second, more);
    Py_END_CRITICAL_SECTION();
    return done;
}

static PyObject *tape_keep(Tape *tape, PyObject *entries)
{
    Record record;
    record.encode = tape->encode;
    record.size = 0;
    if (put_value(&record, entries, 0) || (Py_ssize_t)record.size > tape->size_max) {
        if (PyErr_Occurred() && !PyErr_ExceptionMatches(PyExc_Exception))
            return NULL;
        PyErr_Clear();
        Py_RETURN_FALSE;
    }
    return PyBool_FromLong(write_record(tape, record.bytes, record.size, "", 0));
}

static PyObject *tape_append(Tape *tape, PyObject *arguments)
{
    Py_buffer head, frame;
    if (!PyArg_ParseTuple(arguments, "y*y*", &head, &frame))
        return NULL;
    int done = write_record(tape, head.buf, (size_t)head.len, frame.buf, (size_t)frame.len);
    PyBuffer_Release(&head);
    PyBuffer_Release(&frame);
    return PyBool_FromLong(done);
}

static void let_go(Tape *tape)
{
    tape->at = tape->end = 0;
    PyBuffer_Release(&tape->place); /* which does nothing when there is none */
    tape->place.buf = NULL;
}

static PyObject *tape_close(Tape *tape, PyObject *Py_UNUSED(nothing))
{
    Py_BEGIN_CRITICAL_SECTION(tape);
    let_go(tape);
    Py_END_CRITICAL_SECTION();
    Py_RETURN_NONE;
}

static PyObject *move_locked(Tape *tape, PyObject *arguments)
{
    PyObject *place;
    let_go(tape);
    if (!PyArg_ParseTuple(arguments, "OnnI", &place, &tape->at, &tape->end, &tape->ordinal))
        return NULL;
    if (PyObject_GetBuffer(place, &tape->place, PyBUF_WRITABLE) < 0)
        return NULL; /* and `buf` is NULL */
    if (tape->at < 0 || tape->end < tape->at || tape->end > tape->place.len - HEADER) {
        let_go(tape);
        return PyErr_Format(PyExc_ValueError, "that range is not within the place");
    }
    Py_RETURN_NONE;
}

static PyObject *tape_move(Tape *tape, PyObject *arguments)
{
    PyObject *result;
    Py_BEGIN_CRITICAL_SECTION(tape);
    result = move_locked(tape, arguments);
    Py_END_CRITICAL_SECTION();
    return result;
}

static PyObject *tape_new(PyTypeObject *type, PyObject *arguments, PyObject *Py_UNUSED(names))
{
    PyObject *encode;
    Py_ssize_t size_max;
    if (!PyArg_ParseTuple(arguments, "On", &encode, &size_max))
        return NULL;
    Tape *tape = (Tape *)PyType_GenericAlloc(type, 0); /* all zeros */
    if (tape != NULL) {
        tape->encode = Py_NewRef(encode);
        tape->size_max = size_max;
    }
    return (PyObject *)tape;
}

static void tape_dealloc(Tape *tape)
{
    PyTypeObject *type = Py_TYPE(tape);
    let_go(tape);
    Py_XDECREF(tape->encode);
    type->tp_free(tape);
    Py_DECREF(type);
}

static PyMethodDef methods[] = {
    {"keep", (PyCFunction)tape_keep, METH_O, NULL},
    {"append", (PyCFunction)tape_append, METH_VARARGS, NULL},
    {"close", (PyCFunction)tape_close, METH_NOARGS, NULL},
    {"move", (PyCFunction)tape_move, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
}; /* `PythonTape` says what they do */

static PyMemberDef members[] = {{"at", T_PYSSIZET, offsetof(Tape, at), READONLY, NULL}, {NULL, 0, 0, 0, NULL}};

static PyType_Slot slots[] = {
    {Py_tp_new, tape_new}, {Py_tp_dealloc, tape_dealloc}, {Py_tp_methods, methods}, {Py_tp_members, members}, {0, NULL},
};

static PyType_Spec spec = {"zactor.recording._tape.Tape", sizeof(Tape), 0, Py_TPFLAGS_DEFAULT, slots};

/* The checksum of some bytes, for tests: by this processor's own instructions, or as any other does it. */
static PyObject *checksum_of(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    const char *bytes;
    Py_ssize_t size;
    unsigned int value, anywhere;
    if (!PyArg_ParseTuple(arguments, "y#II", &bytes, &size, &value, &anywhere))
        return NULL;
    return PyLong_FromUnsignedLong((anywhere ? checksum_anywhere : checksum)((const uint8_t *)bytes, (size_t)size, value));
}

static PyMethodDef functions[] = {{"checksum", checksum_of, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL}};

static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "_tape", NULL, 0, functions, NULL, NULL, NULL, NULL};

/* Creates a module whose import leaves the GIL of a free-threaded Python off. */
static PyObject *created(struct PyModuleDef *definition)
{
    PyObject *found = PyModule_Create(definition);
#ifdef Py_GIL_DISABLED
    if (found != NULL && PyUnstable_Module_SetGIL(found, Py_MOD_GIL_NOT_USED) < 0)
        Py_CLEAR(found);
#endif
    return found;
}

PyMODINIT_FUNC PyInit__tape(void)
{
    for (int entry = 0; entry < 8 * 256; entry++)
        table[entry / 256][entry % 256] = shifted(entry % 256, 8 * (entry / 256 + 1));
#if defined(__x86_64__) && defined(__GNUC__)
    if (__builtin_cpu_supports("sse4.2"))
        checksum = checksum_x86;
#endif
    PyObject *found = created(&module), *type = PyType_FromSpec(&spec);
    if (found == NULL || type == NULL || PyModule_AddObjectRef(found, "Tape", type) < 0)
        Py_CLEAR(found);
    Py_XDECREF(type);
    return found;
}
