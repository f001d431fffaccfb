// To release a new version, change this file and apply cluster.yaml again.
import { createServer } from "node:http";

const { INSTANCE_ADDRESS, INSTANCE_NAME, PORT } = process.env;

const server = createServer((_request, response) => response.end(`Hello from ${INSTANCE_NAME}\n`));
// INSTANCE_ADDRESS is the host's cluster address. In a trial, that is on loopback, which other machines cannot reach.
server.listen(PORT, INSTANCE_ADDRESS);
