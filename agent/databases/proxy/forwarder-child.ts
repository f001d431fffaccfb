import { isSuccessor, takeOver } from "./handover.ts";
import { buildOf } from "./proxy-build.ts";
import { ProxyPorts } from "./proxy-ports.ts";
import { ServingProxy } from "./serving-proxy.ts";
import { readStoredRoutes } from "./stored-routes.ts";

// The database proxy process. It relays traffic between clients and databases and survives agent restarts. The agent
// sends it routes over a control socket in its directory. It outlives the upgrade that replaces its files, so it must
// import nothing later.

const build = buildOf(import.meta.filename);
const ports = new ProxyPorts();
const proxy = new ServingProxy(ports, build);

if (isSuccessor()) {
  takeOver(build, { ports, restore: (state) => proxy.restore(state), serve: () => proxy.serve() });
} else {
  proxy.restore(readStoredRoutes());
  await proxy.serve();
}
