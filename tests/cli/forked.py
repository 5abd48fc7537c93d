"""`zactor` for the shell of a transcript: it hands its words and streams to `forks.py`, and waits for the exit code.

This Python imports nearly nothing, so a command costs a fifth of a new one.
"""

import _signal
import _socket
import marshal
import os
import resource
import sys

channel = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
channel.connect(sys.argv[1])
limits = resource.getrlimit(resource.RLIMIT_NOFILE)
request = marshal.dumps([sys.argv[2:], os.getcwd(), dict(os.environ), os.umask(0), limits])
streams = b"".join(number.to_bytes(4, sys.byteorder) for number in range(3))
channel.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
for number in (_signal.SIGHUP, _signal.SIGINT, _signal.SIGTERM):
    _signal.signal(number, lambda number, _frame: channel.send(bytes([number])))
os._exit(channel.recv(1)[0])
