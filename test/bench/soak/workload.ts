import { mkdtempDisposable } from "node:fs/promises";

import { JOBS_CHARS_MAX, JOBS_MAX } from "#shared/registry/limits.ts";
import type { SystemdHosts } from "#test/package/systemd/hosts.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";
import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";

// What the soak does to its cluster. The amount of data stays the same, so that only muster can make anything grow.

const MANIFEST = `
databases:
  shop: { engine: postgres, memory: 256M, disk: 1G }
  cache: { memory: 64M, durability: safe }
images:
  app: { file: app.py }
  site: { kind: container, file: root.tar }
instances:
  notes: { image: docs, command: [sleep, infinity], volumes: { /data: 1G } }
scaling_groups:
  app:
    { image: app, size: 3, port: 8080, health: /health, update: { min_healthy_s: 0 },
      env: { REDIS_URL: { database: cache } } }
  site:
    { image: site, size: 2, port: 8081, health: /note, update: { min_healthy_s: 0 },
      command: [sh, -c, "trap exit TERM; httpd -f -p 80 -h /etc & wait"], container_port: 80, uses: [shop, app],
      before_release: [echo, migrated] }
tasks:
  report: { image: site, command: [wget, -qO-, "http://app:8080"], uses: [app] }
  tick: { image: site, command: [date], schedule: "* * * * *" }`;

/** Requests both groups, and updates a row through a new connection. Failures during a switchover are expected. */
const CLIENTS = `while sleep 0.5; do
  curl -sm 10 -o /dev/null -o /dev/null http://h2:8080 http://h3:8081/note
  psql "$1" -qc 'UPDATE visits SET count = count + 1'
done`;

/**
 * Fills the histories of jobs, audit entries and events to their limits, as weeks of use would. Otherwise they would still
 * be growing at the end of the soak, and hide a leak.
 */
const FILL_HISTORIES = `curl -sSf --unix-socket /run/muster/muster.sock -X PUT -H Content-Type:application/json \\
  -d '{"ipolicy": {"vcpu-ratio": 1000}}' 'http://muster/2/modify?reason=${"x".repeat(JOBS_CHARS_MAX / JOBS_MAX / 2)}[1-${JOBS_MAX}]' >/dev/null`;

/** One round, in which both groups get a new image, both databases a new primary, and all data a backup. */
export const ROUND = `cd /srv
  echo "# $(date +%s%N)" | tee release >>app.py; sed -i '$!{/^# /d}' app.py
  cp base.tar root.tar; tar -rf root.tar ./release
  muster apply -f cluster.yaml
  for name in shop cache; do muster databases switchover $name; muster databases backup $name; done
  muster run report
  muster run site -- true </dev/null
  muster instances snapshot notes
  muster status; muster logs site; muster events`;

export async function deployWorkload(hosts: SystemdHosts): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-soak-");
  await hosts.put("h1", makeRootArchive(directory.path), "/srv");
  const [application] = blocksIn(readPage("START"), "python");
  await hosts.run(
    "h1",
    `cd /srv; gunzip <root.tar.gz | tee base.tar >root.tar
    cat >app.py <<'END'\n${application}\nEND
    cat >cluster.yaml <<'END'\n${MANIFEST}\nEND
    ${FILL_HISTORIES}
    muster images add docs --kind container --file base.tar
    muster apply -f cluster.yaml
    url=$(muster databases show shop | grep -om 1 'postgresql://[^ ]*')
    psql "$url" -qc 'CREATE TABLE visits AS SELECT 0 AS count'
    cat >clients.sh <<'END'\n${CLIENTS}\nEND
    systemd-run --same-dir --unit=clients bash clients.sh "$url"`,
  );
}
