import { once } from "node:events";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { NewMember } from "#shared/registry/records/member.ts";
import type { FakeApi } from "#test/support/fakes/fake-api.ts";

/** Returns a member record for a host that exists only in the registry. */
export function syntheticMember(number: number): NewMember {
  const address = `10.0.${number >> 8}.${number & 255}`;
  return {
    peer: `12D3KooWBench${number}`,
    uuid: `00000000-0000-4000-8000-${String(number).padStart(12, "0")}`,
    name: `host-${number}.example`,
    addr: address,
    external_addrs: [],
    mesh_addrs: [`/ip4/${address}/tcp/9444`],
    api_urls: [`https://${address}:9443`],
    rack_id: null,
    software_version: SOFTWARE_VERSION,
  };
}

/** Serves the API, prints its URL, and stops when the parent process exits. */
export async function serveUntilParentEnds(api: FakeApi): Promise<void> {
  const listeners = new Listeners(
    { app: api.app, clock: new SystemClock(), log: api.log },
    {
      listen: [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }],
      tls: null,
      hostAddresses: () => [],
    },
  );
  await listeners.start();
  process.stdout.write(`${listeners.urls[0]}\n`);
  process.stdin.resume();
  await once(process.stdin, "close");
  await listeners.close(0);
}
