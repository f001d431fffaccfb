// To release a new version, change this file and apply cluster.yaml again.
import { createServer } from "node:http";

const { INSTANCE_ADDRESS, INSTANCE_NAME, PORT } = process.env;

const server = createServer((_request, response) => response.end(`Hello from ${INSTANCE_NAME}\n`));
// A trial host sets INSTANCE_ADDRESS to its loopback address, which other machines cannot reach.
server.listen(PORT, INSTANCE_ADDRESS);
