// To release a new version, change this file and apply cluster.yaml again.
import { createServer } from "node:http";

const { INSTANCE_NAME, PORT } = process.env;

createServer((_request, response) => response.end(`Hello from ${INSTANCE_NAME}\n`)).listen(PORT);
