import { basename } from "node:path";

import { hostsSkipReason, SystemdHosts } from "#test/package/systemd/hosts.ts";
import { ADD_LOOP_DEVICES } from "#test/package/systemd/loop-devices.ts";
import { buildPackage, builtPackage } from "#test/package/systemd/package-setup.ts";

/** Lets a host take many idle instances, whatever its number of cores. */
const OVERCOMMIT = `muster jobs wait $(curl -sf --unix-socket /run/muster/muster.sock http://muster/2/modify -X PUT \
  -H Content-Type:application/json -d '{"ipolicy": {"vcpu-ratio": 1000, "spindle-ratio": 1000}}')`;

let built = builtPackage();

export async function currentPackage(): Promise<string> {
  built ||= await buildPackage();
  return built;
}

/** Boots hosts with the package, and creates a cluster on `h1`. */
export async function bootPackagedHosts(
  stack: AsyncDisposableStack,
  {
    count,
    settings = {},
    deb: given,
  }: { readonly count: number; readonly settings?: object; readonly deb?: string },
): Promise<SystemdHosts> {
  const reason = hostsSkipReason();
  if (reason !== null) throw new Error(reason);
  const deb = given ?? (await currentPackage());
  const hosts = stack.use(await SystemdHosts.boot(count));
  for (let n = 1; n <= count; n += 1) {
    await hosts.put(`h${n}`, deb, "/srv");
    await hosts.run(
      `h${n}`,
      `${ADD_LOOP_DEVICES}
       mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
       echo '${JSON.stringify(settings)}' >/etc/muster/muster.json
       dpkg --install --force-confold /srv/${basename(deb)}`,
    );
  }
  await hosts.run("h1", `muster up; ${OVERCOMMIT}`);
  return hosts;
}
