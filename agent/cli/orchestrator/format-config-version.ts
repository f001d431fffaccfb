import { cfgRows } from "#agent/cli/command/engine-options.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import type { ConfigurationVersion } from "#shared/contract/tarantool-orchestrator.ts";

export function configVersionTable(config: ConfigurationVersion): string {
  const { version, created_at_ms: atMs, restores, bucket_count: buckets } = config;
  const again = restores === undefined ? "" : ` (a rollback to version ${restores})`;
  const sharding = buckets === null ? [] : [`data is sharded into ${buckets} buckets`];
  const rows = rowsOf(config);
  const nodes =
    rows.length === 0
      ? "no database nodes are registered"
      : table(["REPLICASET", "NODE", "HOST", "ROLE", "ZONE", "URI", "OPTIONS"], rows);
  return [`topology version ${version}, created ${formatTime(atMs)}${again}`, ...sharding, nodes].join("\n");
}

/** Returns node rows grouped by replica set, with unassigned nodes last. */
function rowsOf({
  zones,
  nodes,
  replicasets,
  routers,
}: ConfigurationVersion): readonly (readonly string[])[] {
  const zoneNames = new Map(zones.map(({ id, name }) => [id, name]));
  const replicas = Object.entries(replicasets).flatMap(([set, replicas]) =>
    Object.entries(replicas).map(([uuid, { master, off }]) => {
      const role = master ? "primary" : off ? "off" : "replica";
      return { set, uuid, role };
    }),
  );
  const replicaUuids = new Set(replicas.map(({ uuid }) => uuid));
  const others = Object.keys(nodes).filter((uuid) => !replicaUuids.has(uuid));
  return [...replicas, ...others.map((uuid) => ({ set: "-", uuid, role: null }))].flatMap(
    ({ set, uuid, role }) => {
      const node = nodes[uuid];
      if (node === undefined) return [];
      const roles = [role, routers.includes(uuid) ? "router" : null].filter((one) => one !== null);
      const zone = zoneNames.get(node.zone_id) ?? String(node.zone_id);
      const options = cfgRows(node.cfg).map((row) => row.join("="));
      const rest = [roles.join(" ") || "-", zone, node.uri, options.join(" ") || "-"];
      return [[set, node.name, node.hostname, ...rest]];
    },
  );
}
