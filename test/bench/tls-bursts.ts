import { once } from "node:events";
import { connect, createSecureContext } from "node:tls";

import { GET, openSocket } from "#test/bench/redis-load.ts";

// `node tls-bursts.ts PORT COUNT` opens COUNT TLS connections for one GET each, in bursts as from pools that reconnect.

const BURST = 100;
const [port = 0, count = 0] = process.argv.slice(2).map(Number);
const secureContext = createSecureContext();

for (let done = 0; done < count; done += BURST) {
  const sockets = await Promise.all(Array.from({ length: BURST }, () => openSocket(port)));
  await Promise.all(
    sockets.map(async (socket) => {
      const secure = connect({ socket, secureContext, rejectUnauthorized: false });
      secure.write(GET.sent);
      await once(secure, "data");
      secure.destroy();
    }),
  );
}
