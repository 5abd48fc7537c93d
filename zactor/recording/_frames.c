/* Receives and sends many ZeroMQ messages in one call: the functions of zactor/live/ports/port_frames.py in C. That file
   has the rules. The functions of libzmq come from the library that pyzmq has loaded, so no header of it is needed.

   No call blocks, so the GIL is kept. Each function stops at the first message that needs a decision of the port. */

#include "_tape.c" /* for `created` */

#include <dlfcn.h>
#include <errno.h>

/* The constants and the size of a frame are part of libzmq's binary interface, since its version 4.3. */
enum { DONTWAIT = 1, SNDMORE = 2, SRCFD = 2 };
typedef union {
    unsigned char bytes[64];
    void *aligned;
} Frame;

static struct {
    int (*init)(Frame *), (*close)(Frame *), (*recv)(Frame *, void *, int), (*more)(const Frame *);
    int (*get)(const Frame *, int), (*send)(void *, const void *, size_t, int);
    int (*init_data)(Frame *, void *, size_t, void (*)(void *, void *), void *), (*send_frame)(Frame *, void *, int);
    const char *(*gets)(const Frame *, const char *);
    void *(*data)(Frame *);
    size_t (*size)(const Frame *);
} zmq;

/* bind(path): finds libzmq's functions through a library that is loaded already. Raises OSError. */
static PyObject *bind_library(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    const char *path;
    if (!PyArg_ParseTuple(arguments, "s", &path))
        return NULL;
    void *library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD);
    if (library == NULL)
        return PyErr_Format(PyExc_OSError, "%s is not loaded", path);
#define FIND(field, name) (*(void **)&zmq.field = dlsym(library, name))
    if (!FIND(init, "zmq_msg_init") || !FIND(close, "zmq_msg_close") || !FIND(recv, "zmq_msg_recv")
        || !FIND(more, "zmq_msg_more") || !FIND(get, "zmq_msg_get") || !FIND(gets, "zmq_msg_gets")
        || !FIND(init_data, "zmq_msg_init_data") || !FIND(send_frame, "zmq_msg_send")
        || !FIND(data, "zmq_msg_data") || !FIND(size, "zmq_msg_size") || !FIND(send, "zmq_send"))
        return PyErr_Format(PyExc_OSError, "%s does not show the functions of libzmq", path);
    Py_RETURN_NONE;
}

/* Returns the libzmq socket of a pyzmq socket, or NULL with an exception. */
static void *socket_of(PyObject *socket)
{
    if (zmq.send == NULL) {
        PyErr_SetString(PyExc_OSError, "libzmq was not found: call bind first");
        return NULL;
    }
    PyObject *address = PyObject_GetAttrString(socket, "underlying");
    void *found = address == NULL ? NULL : PyLong_AsVoidPtr(address);
    Py_XDECREF(address);
    if (found == NULL && !PyErr_Occurred())
        PyErr_SetString(PyExc_OSError, "the socket is closed");
    return found;
}

/* Reads the next frame. Returns its bytes; or NULL, with an exception unless no frame waits. */
static PyObject *next_frame(void *socket, Frame *frame)
{
    while (zmq.recv(frame, socket, DONTWAIT) < 0) {
        if (errno != EINTR)
            return errno == EAGAIN ? NULL : PyErr_SetFromErrno(PyExc_OSError);
    }
    return PyBytes_FromStringAndSize(zmq.data(frame), (Py_ssize_t)zmq.size(frame));
}

/* Reads a message, of which `frame` keeps the last frame. Returns NULL as `next_frame` does. */
static PyObject *next_message(void *socket, Frame *frame)
{
    PyObject *message = NULL;
    do {
        PyObject *part = next_frame(socket, frame);
        if (part != NULL && message == NULL)
            message = PyList_New(0);
        int has_failed = part == NULL || message == NULL || PyList_Append(message, part) < 0;
        Py_XDECREF(part);
        if (has_failed) {
            Py_XDECREF(message);
            return NULL;
        }
    } while (zmq.more(frame));
    return message;
}

static const char *user_of(const Frame *frame)
{
    const char *user = zmq.gets(frame, "User-Id");
    return user == NULL ? "" : user;
}

/* Returns whether a frame comes from the connection of a `KnownSender`, or -1 with an exception. */
static int is_from(PyObject *sender, const Frame *frame)
{
    if (!PyTuple_Check(sender) || PyTuple_GET_SIZE(sender) != 3) {
        PyErr_SetString(PyExc_TypeError, "a sender is a name, a descriptor and a user");
        return -1;
    }
    PyObject *descriptor = PyTuple_GET_ITEM(sender, 1), *user = PyTuple_GET_ITEM(sender, 2);
    if (descriptor != Py_None && PyLong_AsLong(descriptor) != zmq.get(frame, SRCFD))
        return PyErr_Occurred() ? -1 : 0;
    if (user == Py_None)
        return 1;
    const char *expected = PyUnicode_AsUTF8(user);
    return expected == NULL ? -1 : !strcmp(expected, user_of(frame));
}

/* receive(socket, senders, heard, count_max, parts_max) */
static PyObject *receive_frames(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *socket_object, *senders, *heard, *result = NULL;
    Py_ssize_t count_max, parts_max;
    if (!PyArg_ParseTuple(
            arguments, "OO!O!nn", &socket_object, &PyDict_Type, &senders, &PyList_Type, &heard, &count_max, &parts_max))
        return NULL;
    void *socket = socket_of(socket_object);
    if (socket == NULL)
        return NULL;
    Frame frame;
    zmq.init(&frame);
    while (result == NULL && !PyErr_Occurred() && PyList_GET_SIZE(heard) < count_max) {
        PyObject *message = next_message(socket, &frame);
        if (message == NULL)
            break;
        PyObject *sender = PyDict_GetItemWithError(senders, PyList_GET_ITEM(message, 0));
        int is_known = sender == NULL ? 0 : is_from(sender, &frame);
        if (is_known > 0) {
            PyList_SetItem(message, 0, Py_NewRef(PyTuple_GET_ITEM(sender, 0)));
            if (PyList_GET_SIZE(message) <= parts_max)
                PyList_Append(heard, message);
            else
                result = Py_BuildValue("OOs", message, Py_None, "");
        } else if (!PyErr_Occurred()) {
            result = Py_BuildValue("Ois", message, zmq.get(&frame, SRCFD), user_of(&frame));
        }
        Py_DECREF(message);
    }
    zmq.close(&frame);
    return result != NULL || PyErr_Occurred() ? result : Py_NewRef(Py_None);
}

/* Returns the bytes of all frames of a message, or -1 unless it is a list of a name and frames, all of them bytes. */
static Py_ssize_t size_of(PyObject *message)
{
    if (!PyList_CheckExact(message) || PyList_GET_SIZE(message) < 2)
        return -1;
    Py_ssize_t size = 0;
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(message); at++) {
        if (!PyBytes_CheckExact(PyList_GET_ITEM(message, at)))
            return -1;
        size += PyBytes_GET_SIZE(PyList_GET_ITEM(message, at));
    }
    return size;
}

/* Sends a message. Returns 1; or 0 if libzmq has refused the routing id, and so has nothing; or -1 with an exception. */
static int send_message(void *socket, PyObject *message, int has_keys)
{
    Py_ssize_t count = PyList_GET_SIZE(message);
    for (Py_ssize_t at = 0; at < count; at++) {
        const char *bytes = PyBytes_AS_STRING(PyList_GET_ITEM(message, at));
        size_t size = (size_t)PyBytes_GET_SIZE(PyList_GET_ITEM(message, at));
        if (at == 0 && has_keys) { /* the routing id stands behind the key's name */
            const char *slash = memchr(bytes, '/', size);
            if (slash == NULL)
                return 0;
            size -= (size_t)(slash + 1 - bytes);
            bytes = slash + 1;
        }
        while (zmq.send(socket, bytes, size, at + 1 < count ? DONTWAIT | SNDMORE : DONTWAIT) < 0) {
            if (errno == EINTR)
                continue;
            if (at == 0)
                return 0;
            PyErr_SetFromErrno(PyExc_OSError);
            return -1;
        }
    }
    return 1;
}

/* send(socket, messages, start, unmarked_bytes, message_bytes, mark_bytes, has_keys) */
static PyObject *send_frames(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *socket_object, *messages, *unmarked;
    Py_ssize_t at, message_bytes, mark_bytes;
    int has_keys;
    if (!PyArg_ParseTuple(arguments, "OO!nO!nnp", &socket_object, &PyList_Type, &messages, &at, &PyDict_Type, &unmarked,
                          &message_bytes, &mark_bytes, &has_keys))
        return NULL;
    void *socket = socket_of(socket_object);
    if (socket == NULL)
        return NULL;
    for (; 0 <= at && at < PyList_GET_SIZE(messages); at++) {
        PyObject *message = PyList_GET_ITEM(messages, at);
        Py_ssize_t size = size_of(message);
        PyObject *before = size < 0 ? NULL : PyDict_GetItemWithError(unmarked, PyList_GET_ITEM(message, 0));
        if (before == NULL)
            break;
        size += message_bytes + PyLong_AsSsize_t(before);
        if (PyErr_Occurred() || size >= mark_bytes || send_message(socket, message, has_keys) <= 0)
            break;
        PyObject *after = PyLong_FromSsize_t(size);
        int has_failed = after == NULL || PyDict_SetItem(unmarked, PyList_GET_ITEM(message, 0), after) < 0;
        Py_XDECREF(after);
        if (has_failed)
            break;
    }
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(at);
}

/* The copy of a frame that is sent as a mark. libzmq and Python both own it, and the last of them frees it. */
typedef struct {
    int owners;
    char bytes[];
} Mark;

/* libzmq calls this in its own thread, without the GIL. */
static void release_mark(void *Py_UNUSED(bytes), void *mark)
{
    if (__atomic_sub_fetch(&((Mark *)mark)->owners, 1, __ATOMIC_ACQ_REL) == 0)
        free(mark);
}

static void release_capsule(PyObject *capsule)
{
    release_mark(NULL, PyCapsule_GetPointer(capsule, "mark"));
}

/* is_written(mark): whether libzmq has let go of the frame. */
static PyObject *is_written(PyObject *Py_UNUSED(module), PyObject *capsule)
{
    Mark *mark = PyCapsule_GetPointer(capsule, "mark");
    return mark == NULL ? NULL : PyBool_FromLong(__atomic_load_n(&mark->owners, __ATOMIC_ACQUIRE) == 1);
}

/* send_mark(socket, last): sends a copy of the last frame of a message, and returns the argument for `is_written`. */
static PyObject *send_mark(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *socket_object, *last;
    void *socket = PyArg_ParseTuple(arguments, "OS", &socket_object, &last) ? socket_of(socket_object) : NULL;
    if (socket == NULL)
        return NULL;
    size_t size = (size_t)PyBytes_GET_SIZE(last);
    Mark *mark = malloc(sizeof(Mark) + size);
    Frame frame;
    if (mark == NULL || zmq.init_data(&frame, mark->bytes, size, release_mark, mark) < 0) {
        free(mark);
        return PyErr_NoMemory();
    }
    mark->owners = 2;
    memcpy(mark->bytes, PyBytes_AS_STRING(last), size);
    int sent;
    do
        sent = zmq.send_frame(&frame, socket, DONTWAIT);
    while (sent < 0 && errno == EINTR);
    PyObject *capsule = sent < 0 ? PyErr_SetFromErrno(PyExc_OSError) : PyCapsule_New(mark, "mark", release_capsule);
    zmq.close(&frame); /* a frame that was sent is empty */
    if (capsule == NULL)
        release_mark(NULL, mark);
    return capsule;
}

static PyMethodDef frames_functions[] = {
    {"bind", bind_library, METH_VARARGS, NULL},
    {"receive", receive_frames, METH_VARARGS, NULL},
    {"send", send_frames, METH_VARARGS, NULL},
    {"send_mark", send_mark, METH_VARARGS, NULL},
    {"is_written", is_written, METH_O, NULL},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef frames_module = {
    PyModuleDef_HEAD_INIT, "_frames", NULL, 0, frames_functions, NULL, NULL, NULL, NULL};

PyMODINIT_FUNC PyInit__frames(void)
{
    return created(&frames_module);
}
