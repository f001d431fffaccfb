import { createServer } from "node:net";

/** Test-binds a port, by default on all interfaces. Returns the error code or message, or null if it is free. */
export function portBindError(
  port: number,
  address?: string,
  { isIpv6Only = false } = {},
): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    server.listen({ port, host: address, ipv6Only: isIpv6Only }, () => server.close(() => resolve(null)));
  });
}
