import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests that pg_dump and pg_restore work in their sandboxes, and that the agent can read what they write.

const deb = uncompressedPackage();

describe.skipIf(deb === "")("a PostgreSQL's import and export under systemd", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(1);
    await hosts.put("h1", deb, "/srv");
    await hosts.run("h1", `apt-get install -y /srv/${basename(deb)}; muster up`);
  });
  afterAll(() => hosts[Symbol.asyncDispose]());

  test("data goes through a script, a running server with verified TLS, and an archive", async () => {
    const output = await hosts.run(
      "h1",
      `cd /srv; export PGPASSWORD=kept-by-the-application; echo $PGPASSWORD >password
       echo 'CREATE TABLE t AS SELECT generate_series(1, 1000) AS a;' >first.sql
       create() { muster databases create "$@" --new-password-file password >&2; }
       create first --engine postgres --from first.sql --port 5501 --tls required
       create second --from 'postgresql://first@10.88.0.1:5501/first?sslmode=verify-ca' --from-password-file password
       muster databases export second second.dump >&2
       create third --from second.dump --port 5503
       psql -At postgresql://third@10.88.0.1:5503/third -c 'SELECT sum(a) FROM t'
       find /var/lib/muster -name 'muster-??port'
       journalctl | grep -c $PGPASSWORD || true`,
    );
    expect(output).toBe("500500\n0\n");
  });
});
