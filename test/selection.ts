import { globSync } from "node:fs";

// Which test files run when. Patterns are relative to test/, without `.test.ts`. docs/internals/DEVELOPING.md has the time limits.

/** Tests that need only Node, except for `SDK_CONTRACTS`. */
const NODE_ONLY = ["{unit,tidy,contract,sim}/**/*", "e2e/cluster/cluster"];

/** Contract tests whose client `.ci/setup` installs. */
const SDK_CONTRACTS = ["contract/senlin/openstacksdk"];

/** Tests that need only Node, but take too long for `npm test`: sweeps, simulations, large data, and many child processes. */
const SLOW = [
  "contract/cluster/*",
  "contract/native/{dashboard-live-stream,database-names,events,ganeti-parity,issue-remedies,manifest}",
  "contract/orchestrator/{cli-staged-changes,command-line,draft-isolation,random-sequences,sharding}",
  "contract/server/{blocking-reads,certificate,certificate-chain,data-loss-checks,listeners,openapi}",
  "contract/server/planted-passwords",
  "{sim,tidy}/**/*",
  "unit/agent/acme/*",
  "unit/agent/api/tls/cluster-ca",
  "unit/agent/cli/{commands,help/help}",
  "unit/agent/cluster/backup/backup-directory",
  "unit/agent/cluster/bootstrap/actions/{join-cluster,recover-cluster,recover-cluster-timers}",
  "unit/agent/cluster/membership/{host-facts-gossip,large-cluster}",
  "unit/agent/cluster/registry/{bounded-growth,random-faults,registry-suite,health/*}",
  "unit/agent/cluster/store/*",
  "unit/agent/jobs/*failover",
  "unit/agent/host/inventory/facts-collector",
  "unit/agent/instances/storage/{archives/extractor,disks/disk-store-interface}",
  "unit/agent/privileged/copy-volume",
  "unit/agent/telemetry/notifications/*",
  "unit/agent/services/{many-services,service-manager}",
  "unit/shared/cluster/voters/voter-planning-properties",
  "unit/shared/databases/{ha/failsafe-lease,proxy/read-only-filters}",
  "unit/shared/instances/disk-replicas",
];

const DRIVERS = [
  "integration/engines/{redis-driver,redis-lease-guard,redis-proxy,managed-redis,tarantool-driver,managed-tarantool}",
  "integration/engines/tarantool-{program,shard*}",
  "integration/engines/{engine-conformance,haproxy-holding,instance-drivers,process-supervisor,proxy-process}",
  "integration/engines/postgres-{archive,failover}",
  "integration/mesh/{transport-suite,byte-streams}",
  "integration/programs/{acme-orders,workload-network,disk-copy,write-pause,volume-data-path}",
];

const JOURNEYS = [
  "e2e/clients/{bootstrap-scripts,orchestrator-api,ganeti-clients,openstack-clients}",
  "e2e/databases/{sentinel,database-restore,postgres-changes}",
  "e2e/instances/{rollouts,site-certificates,standalone-site,tasks,volume-backups,container-volumes}",
  "e2e/dashboard/dashboard",
  "e2e/upgrade/rolling-upgrade",
];

const VM_AND_CONTAINERS = [
  "integration/engines/{containers,container-*,virtual-machines}",
  "integration/programs/{workload-network,volume-data-path}",
  "package/systemd/{vms-and-containers,compose-stack,deployer-pipeline,container-fields,container-processes,container-volume*,volumes-on-debian,health-checks,containers-on-debian,lvm-volumes,wordpress,redmine,recover-everything}",
];
const INSTANCE_DRIVERS = [
  "integration/engines/{*instance*,scaling-groups,haproxy-*,os-definitions,process-*}",
];
const VM_JOURNEYS = ["{e2e/instances,faults/netns}/{virtual-machines,vm-*,container-*}"];

function files(patterns: readonly string[], except: readonly string[] = []): string[] {
  const expand = (some: readonly string[]): string[] =>
    some.flatMap((pattern) => {
      const found = globSync(`${pattern}.test.ts`, { cwd: import.meta.dirname });
      if (found.length === 0) throw new Error(`test/selection.ts: no test matches ${pattern}`);
      return found;
    });
  return [...new Set(expand(patterns)).difference(new Set(expand(except)))].map((file) => `test/${file}`);
}

/** The steps of `.ci/run`. `quick` is `npm test`. */
export const LANDING_SETS = {
  quick: () => files(NODE_ONLY, [...SLOW, ...SDK_CONTRACTS]),
  slow: () => files(SLOW),
  journeys: () => files([...JOURNEYS, ...SDK_CONTRACTS]),
  drivers: () => files(DRIVERS),
  hosts: () => files(["package/systemd/getting-started", "faults/netns/partition"]),
};

/** The areas of `npm run test:extended`. A file may be in several. */
export const AREAS = {
  cluster: () =>
    files(
      [
        "sim/{cluster,consensus,membership,registry}/*",
        "integration/mesh/*",
        "e2e/cluster/*",
        "faults/netns/*",
        "package/systemd/recover-from-bucket",
      ],
      ["faults/netns/{database*,instance-*,workload-*,virtual-machines}"],
    ),
  databases: () =>
    files(
      ["{sim,e2e}/databases/*", "integration/engines/*", "{faults/netns,package/systemd}/database*"],
      [...INSTANCE_DRIVERS, ...VM_AND_CONTAINERS],
    ),
  instances: () =>
    files(
      [
        "{sim,e2e}/instances/*",
        "sim/{groups,scale,tasks}/*",
        ...INSTANCE_DRIVERS,
        "integration/programs/*",
        "{faults/netns,package/systemd}/{instance,workload}*",
      ],
      VM_JOURNEYS,
    ),
  guests: () => files([...VM_AND_CONTAINERS, ...VM_JOURNEYS, "sim/volumes/*"]),
  apis: () => files(["e2e/clients/*", "integration/programs/*", ...SDK_CONTRACTS]),
  dashboard: () => files(["e2e/dashboard/*"]),
  manual: () => files(["e2e/manual/*", "package/systemd/getting-started"]),
  upgrades: () =>
    files([
      "e2e/upgrade/*",
      "unit/agent/cluster/store/golden-copies",
      "{integration/engines,package/systemd}/*upgrade*",
    ]),
  package: () => files(["package/systemd/*"], [...VM_AND_CONTAINERS, "package/systemd/*upgrade*"]),
};

/** Returns the files of the named sets and areas; without names, all test files. */
export function selectTests(names: readonly string[]): ReadonlySet<string> {
  if (names.length === 0) return new Set(files(["**/*"]));
  const known = new Map(Object.entries({ ...LANDING_SETS, ...AREAS }));
  return new Set(
    names.flatMap((name) => {
      const select = known.get(name);
      if (select === undefined) throw new Error(`test/selection.ts has no set named ${name}`);
      return select();
    }),
  );
}
