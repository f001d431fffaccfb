import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests that the database proxy hands its ports over inside its unit, and that systemd restarts the successor.

const deb = uncompressedPackage();

/** `answers` succeeds if Redis responds on file descriptor 3, which `open` connects to the proxy port. */
const FUNCTIONS = `
  pid() { systemctl show --value --property=MainPID muster-proxy; }
  open() { exec 3<>/dev/tcp/10.88.0.1/10000; }
  answers() { printf 'PING\\r\\n' >&3 && read -r -t 20 line <&3 && [[ $line == -NOAUTH* ]]; }
  serves() { ( open && answers ) 2>/dev/null; }
  wait_for() { until eval "$1"; do [ $SECONDS -lt 150 ] || { echo "never: $1"; exit 1; }; sleep 0.1; done; }
  upgrade() {
    before=$(pid)
    echo '// Another build.' >> "$(find /usr/lib/muster -name forwarder-child.js)"
    systemctl restart muster
    wait_for 'serves || exit 1; answers || exit 1; [ "$(pid)" != "$before" ]'
    wait_for 'journalctl --output=cat --unit=muster | grep "adopted a running process" | grep -w "$(pid)" >/dev/null'
  }`;

describe.skipIf(deb === "")("the database proxy under systemd", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(1);
    await hosts.put("h1", deb, "/srv");
    await hosts.run(
      "h1",
      `apt-get install -y /srv/${basename(deb)}; muster up
       muster databases create shop --engine redis --replicas 1 --memory 64M`,
    );
  });
  afterAll(() => hosts[Symbol.asyncDispose]());

  test("keeps a connection through two upgrades, and its unit outlives the replaced processes", async () => {
    const output = await hosts.run(
      "h1",
      `${FUNCTIONS}
       wait_for serves; open; answers; first=$(pid)
       upgrade; upgrade; answers
       last=$(pid); exec 3>&-
       wait_for '[ ! -e /proc/$first ] && [ ! -e /proc/$before ]'
       serves; [ "$(pid)" = "$last" ]
       systemctl show --value --property=NRestarts muster-proxy`,
    );
    expect(output).toBe("0\n");
  });

  test("serves again without an agent if it dies while its predecessor drains", async () => {
    const output = await hosts.run(
      "h1",
      `${FUNCTIONS}
       open; answers; upgrade
       systemctl kill --signal=KILL muster; systemctl stop muster
       killed=$(pid); kill -KILL "$killed"
       wait_for '[ "$(pid)" != "$killed" ] && serves'
       systemctl show --value --property=NRestarts muster-proxy`,
    );
    expect(output).toBe("1\n");
  });
});
