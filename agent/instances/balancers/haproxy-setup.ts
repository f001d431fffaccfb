import type { Routes } from "#shared/elastic/address-balancers.ts";
import type { Backend } from "#shared/elastic/balancer-backends.ts";
import {
  CONFIG_FILE,
  descriptionOf,
  haproxyConfig,
  serverStateFile,
  STATE_FILE,
  type HaproxySpec,
  type Slot,
} from "#shared/elastic/haproxy-config.ts";

/** What one HAProxy is to run. */
export interface HaproxySetup {
  readonly listen: string;
  readonly port: number;
  /** The port and a hash. HAProxy reloads when it changes. */
  readonly description: string;
  /** Returns the contents by file name, in the order of writing, given each slot's backend and their health. */
  readonly files: (
    servers: readonly (Backend | null)[],
    health: readonly Slot[],
  ) => Readonly<Record<string, string>>;
  /** The backends that are set at runtime; null if the configuration has no server slots. */
  readonly routes: Routes | null;
  /** The configuration with which 0.4 would run it. */
  readonly standaloneConfig?: () => string;
}

export function balancerSetup(spec: HaproxySpec, routes: Routes): HaproxySetup {
  return {
    listen: spec.listen,
    port: spec.balancing.port,
    description: descriptionOf(spec),
    files: (servers, health) => ({
      [STATE_FILE]: serverStateFile(health),
      [CONFIG_FILE]: haproxyConfig(spec, servers),
    }),
    routes,
    standaloneConfig: () => haproxyConfig(spec, null),
  };
}
