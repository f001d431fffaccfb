import { createServer } from "node:net";

/**
 * Tries to bind the port and returns the error code or message, or null if it is free. `address` defaults to all
 * interfaces.
 */
export function portBindError(port: number, address?: string): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    server.listen(port, address, () => server.close(() => resolve(null)));
  });
}
