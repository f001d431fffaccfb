import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";
import { join } from "node:path";

// Relays connections from the Unix socket DIR/HOST-PORT to that address, so that they originate in this process's
// network namespace. Arguments: DIR ADDRESS…

const [directory = "", ...addresses] = process.argv.slice(2);

function forward(one: Socket, other: Socket): void {
  one.pipe(other);
  one.on("error", () => other.destroy());
  one.on("close", () => other.destroy());
}

for (const address of addresses) {
  const [host = "", port] = address.split(":");
  const listener = createServer((client) => {
    const upstream = connect(Number(port), host);
    forward(client, upstream);
    forward(upstream, client);
  });
  // Tarantool treats a colon as the end of a socket path.
  await once(listener.listen(join(directory, `${host}-${port}`)), "listening");
}
process.stdout.write("open\n");
