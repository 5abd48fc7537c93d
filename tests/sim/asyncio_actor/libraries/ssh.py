"""asyncssh: its server prints each command of its client."""

import asyncssh
from echoes import EchoClient

from zactor import AsyncioActor


class Open(asyncssh.SSHServer):
    def begin_auth(self, username):
        return username != "guest"


def answer(process):
    process.stdout.write(process.command)
    process.exit(0)


class Site(AsyncioActor):
    async def main(self):
        keys = [asyncssh.generate_private_key("ssh-ed25519")]
        await asyncssh.listen(port=22, server_factory=Open, server_host_keys=keys, process_factory=answer, config=None)


class Client(EchoClient):
    def errors(self):
        return (asyncssh.Error,)

    async def echo(self, text):
        without_files = dict.fromkeys(("known_hosts", "client_keys", "config", "x509_trusted_certs"))
        async with asyncssh.connect("site", username="guest", **without_files) as connection:
            result = await connection.run(text)
            if result.exit_status != 0:
                raise ConnectionError("the command has not ended")
            return result.stdout
