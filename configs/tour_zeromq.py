import msgpack, zmq  # noqa: E401, I001 - a client of the tour that needs no zactor

socket = zmq.Context().socket(zmq.REQ)
socket.connect("tcp://127.0.0.1:5750")
socket.send(msgpack.packb(["newspaper", "Read", {"section": "news"}]))
print(msgpack.unpackb(socket.recv())["answer"])
