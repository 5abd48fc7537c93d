/* Finds the items of a list or a dict that may differ from their snapshots: the two functions of
   zactor/debug/changes/differing.py in C. That file has the rules, and `Rules.is_unchanged` decides all that is not seen here. */

#include "_tape.c" /* for `created` */

typedef struct {
    Py_ssize_t items_max;
    PyObject *object_copy, *vars, *is_unchanged;
} Rules;

static int unchanged(const Rules *rules, PyObject *snapshot, PyObject *live);

/* Each function that returns an int gives 1 for yes, 0 for no, and -1 with an exception. */
static int object_unchanged(const Rules *rules, PyObject *copy, PyObject *live)
{
    if ((PyObject *)Py_TYPE(live) != PyTuple_GET_ITEM(copy, 0))
        return 0;
    PyObject *read = PyTuple_GET_ITEM(copy, 2);
    PyObject *fields = read == rules->vars ? PyObject_GenericGetDict(live, NULL) : PyObject_CallOneArg(read, live);
    if (fields == NULL)
        return -1;
    int result = unchanged(rules, PyTuple_GET_ITEM(copy, 1), fields);
    Py_DECREF(fields);
    return result;
}

static int parts_unchanged(const Rules *rules, PyObject *snapshot, PyObject *live)
{
    int result = 1;
    if (PyDict_CheckExact(snapshot)) {
        Py_ssize_t count = PyDict_GET_SIZE(snapshot), old_at = 0, new_at = 0;
        PyObject *old_key, *old, *new_key, *new;
        if (!PyDict_CheckExact(live) || PyDict_GET_SIZE(live) != count || count > rules->items_max)
            return 0;
        while (result > 0 && count-- && PyDict_Next(snapshot, &old_at, &old_key, &old))
            result = PyDict_Next(live, &new_at, &new_key, &new) && old_key == new_key ? unchanged(rules, old, new) : 0;
        return result;
    }
    if (PyList_CheckExact(snapshot)) {
        Py_ssize_t count = PyList_GET_SIZE(snapshot);
        if (!PyList_CheckExact(live) || PyList_GET_SIZE(live) != count || count > rules->items_max)
            return 0;
        for (Py_ssize_t at = 0; result > 0 && at < count; at++)
            result = at < PyList_GET_SIZE(live) ? unchanged(rules, PyList_GET_ITEM(snapshot, at), PyList_GET_ITEM(live, at)) : 0;
        return result;
    }
    if ((PyObject *)Py_TYPE(snapshot) == rules->object_copy)
        return object_unchanged(rules, snapshot, live);
    if (PyLong_CheckExact(snapshot) || PyUnicode_CheckExact(snapshot))
        return 0;
    PyObject *answer = PyObject_CallFunctionObjArgs(rules->is_unchanged, snapshot, live, NULL);
    result = answer == NULL ? -1 : answer == Py_True;
    Py_XDECREF(answer);
    return result;
}

/* Python has made each level of a snapshot by a call, so its limit of recursion bounds the depth here, too. */
static int unchanged(const Rules *rules, PyObject *snapshot, PyObject *live)
{
    if (snapshot == live)
        return 1;
    Py_INCREF(live); /* a finalizer may run meanwhile, and take it out of its container */
    int result = parts_unchanged(rules, snapshot, live);
    Py_DECREF(live);
    if (result < 0 && PyErr_ExceptionMatches(PyExc_Exception)) {
        PyErr_Clear();
        return 0;
    }
    return result;
}

static PyObject *differing_items(PyObject *self, PyObject *arguments)
{
    Rules rules;
    PyObject *before, *live;
    if (!PyArg_ParseTuple(arguments, "nOOOO!O!", &rules.items_max, &rules.object_copy, &rules.vars, &rules.is_unchanged,
            &PyList_Type, &before, &PyList_Type, &live))
        return NULL;
    PyObject *found = PyList_New(0);
    for (Py_ssize_t at = 0; found != NULL; at++) {
        Py_ssize_t count = Py_MIN(PyList_GET_SIZE(before), PyList_GET_SIZE(live));
        PyObject **old = PySequence_Fast_ITEMS(before), **new = PySequence_Fast_ITEMS(live);
        while (at + 64 <= count && old[at] == new[at] && !memcmp(old + at, new + at, 64 * sizeof *old))
            at += 64;
        while (at < count && old[at] == new[at])
            at++;
        if (at >= count)
            break;
        int result = unchanged(&rules, old[at], new[at]);
        if (result > 0)
            continue;
        PyObject *index = result < 0 ? NULL : PyLong_FromSsize_t(at);
        if (index == NULL || PyList_Append(found, index) < 0)
            Py_CLEAR(found);
        Py_XDECREF(index);
    }
    return found;
}

static PyObject *differing_keys(PyObject *self, PyObject *arguments)
{
    Rules rules;
    PyObject *before, *live, *old_key, *old, *new_key, *new;
    if (!PyArg_ParseTuple(arguments, "nOOOO!O!", &rules.items_max, &rules.object_copy, &rules.vars, &rules.is_unchanged,
            &PyDict_Type, &before, &PyDict_Type, &live))
        return NULL;
    PyObject *found = Py_BuildValue("([][][])");
    if (found == NULL)
        return NULL;
    PyObject *changed = PyTuple_GET_ITEM(found, 0), *gone = PyTuple_GET_ITEM(found, 1), *added = PyTuple_GET_ITEM(found, 2);
    Py_ssize_t old_at = 0, new_at = 0;
    int failed = 0;
    while (!failed && PyDict_Next(before, &old_at, &old_key, &old)) {
        Py_ssize_t next_at = new_at;
        if (!PyDict_Next(live, &next_at, &new_key, &new) || old_key != new_key) {
            failed = PyList_Append(gone, old_key);
            continue;
        }
        new_at = next_at;
        int result = old == new ? 1 : unchanged(&rules, old, new);
        failed = result < 0 || (!result && PyList_Append(changed, old_key));
    }
    while (!failed && PyDict_Next(live, &new_at, &new_key, &new))
        failed = PyList_Append(added, new_key);
    if (failed)
        Py_CLEAR(found);
    return found;
}

static PyMethodDef differing_functions[] = {
    {"differing_items", differing_items, METH_VARARGS, NULL},
    {"differing_keys", differing_keys, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef differing_module = {
    PyModuleDef_HEAD_INIT, "_differing", NULL, 0, differing_functions, NULL, NULL, NULL, NULL};

PyMODINIT_FUNC PyInit__differing(void)
{
    return created(&differing_module);
}
