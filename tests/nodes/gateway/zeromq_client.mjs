// A client of the ZeroMQ gateway in Node.js: node zeromq_client.mjs ADDRESS req|dealer [KEY_FILE]
// It needs `npm install zeromq @msgpack/msgpack` in the folder that ZACTOR_TEST_NODE names, and prints its replies.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const require = createRequire(`${process.env.ZACTOR_TEST_NODE}/`);
const zmq = require("zeromq");
const { encode, decode } = require("@msgpack/msgpack");

const [address, type, keyFile] = process.argv.slice(2);
const key = keyFile && JSON.parse(readFileSync(keyFile));
const curve = key && { curveSecretKey: key.secret, curvePublicKey: key.public, curveServerKey: key.server };
const socket = new (type === "req" ? zmq.Request : zmq.Dealer)({ receiveTimeout: 60_000, linger: 0, ...curve });
socket.connect(address);

const requests = [
  ["greeter", "Greet", { name: "wörld" }],
  ["shop", "Echo", { content: new Uint8Array([0, 255]) }],
  ["greeter", "Greet", { name: 5 }],
  ["till", "Add", { by: 2 ** 40 }, { idempotency_key: "once" }],
  ["till", "Add", { by: 2 ** 40 }, { idempotency_key: "once" }],
];
if (type === "dealer") requests.push(["counter", "Count", { up_to: 600 }]);

const replies = requests.map(() => []);
if (type === "req") {
  for (const [place, request] of requests.entries()) {
    await socket.send(encode(request));
    replies[place].push(decode((await socket.receive())[0]));
  }
} else {
  for (const [place, request] of requests.entries()) await socket.send([String(place), encode(request)]);
  for (let open = requests.length; open > 0; ) {
    const [place, body] = await socket.receive();
    const reply = decode(body);
    replies[Number(place.toString())].push(reply);
    if (!("item" in reply)) open -= 1;
  }
}
socket.close();
console.log(JSON.stringify(replies, (_, value) => (value?.type === "Buffer" ? value.data : value instanceof Uint8Array ? [...value] : value)));
