import { bytes, table, formatTime } from "#agent/cli/output/format-table.ts";
import { traitsOf, type DatabaseAccess } from "#shared/contract/databases.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration } from "#shared/lib/human-readable-format.ts";

type DatabaseNode = DatabaseAccess["nodes"][number];

const STATES: Readonly<Record<DatabaseNode["state"], string>> = {
  writes: "primary",
  follows: "replicating",
  waits: "not replicating",
  off: "off",
  silent: "unreachable",
};

export function formatDatabase(access: DatabaseAccess, nowMs: number): string {
  const { name, engine, promise: durability, nodes, port, closed, user, password, urls, sentinels } = access;
  const { read_port: reads, tls = "off", source, logins } = access;
  const primary = nodes.find((node) => node.is_primary);
  const count = nodes.length === 1 ? "1 replica" : `${nodes.length} replicas`;
  const head: (readonly [string, string])[] = [
    ["database", `${name}: ${engine ?? "on no host"}, ${count}, durability ${durability}`],
    ...(source === null
      ? ([
          ["writes", writesText(access)],
          ["primary", primaryText(primary)],
          ...failoverRows(access),
          ["at risk", riskOf(access, primary)],
        ] as const)
      : [["follows", `${source}; to accept writes, run \`muster databases cutover ${name}\``] as const]),
    ...shardingRows(access),
    ...storageRows(access, primary),
    ["last backup", backupText(access, nowMs)],
  ];
  const naming = traitsOf(engine)?.relayedTls ? " with sslmode=verify-ca" : "";
  const privacy = access.lacks_password
    ? `it is private while it has no password; \`muster databases change ${name} --new-password\` sets one`
    : `it is private; \`muster databases change ${name} --port ${port}\` publishes it`;
  const connectionRows: (readonly [string, string])[] = [
    ...(port === null ? [] : [["port", `${port} on every host proxies to the primary`] as const]),
    ...(access.private_port === true && port !== null ? [["", privacy] as const] : []),
    ...(reads === null ? [] : [["", `${reads} on every host proxies to a read-only replica`] as const]),
    ...(access.dbname === undefined ? [] : [["dbname", access.dbname] as const]),
    ...(user === null ? [] : [["user", user] as const]),
    ...(password === null ? [] : [["password", password] as const]),
    ...(logins.length < 2
      ? []
      : [
          [
            "more logins",
            `${logins
              .slice(1)
              .map((one) => one.name)
              .join(", ")}; see \`muster databases logins ${name}\``,
          ] as const,
        ]),
    ...(tls === "off"
      ? []
      : [["TLS", `${tls}; \`muster ca\` prints the certificate to trust${naming}`] as const]),
    ...urls.map((url, i) => [i === 0 ? "connect" : "", url] as const),
    ...(sentinels.length === 0
      ? []
      : [["Sentinel", `${sentinels.join(", ")}, service name ${name}`] as const]),
  ];
  const older = nodes.filter(({ installed }) => installed !== null);
  const notes = [
    ...older.map(
      ({ host, version, installed }) =>
        `the replica on ${host} runs ${version}, but ${installed} is installed`,
    ),
    ...(older.length === 0
      ? []
      : [
          `run \`muster databases upgrade ${name}\` to restart the replicas one at a time with the installed version`,
        ]),
    ...nodes.flatMap(({ host, error, warning, sync }) =>
      [error, warning, sync?.restart_reason ?? null].flatMap((text) =>
        text === null ? [] : [`${host}: ${text}`],
      ),
    ),
    ...closed.map(({ host, reason }) => `${host} is not listening on port ${port}: ${reason}`),
  ];
  const parts = [
    aligned(head),
    nodesTable(access),
    historyTable(access),
    notes.map(escapeControls).join("\n"),
    aligned(connectionRows),
  ];
  return parts.filter((part) => part !== "").join("\n\n");
}

function writesText({ writes: { state, reason } }: DatabaseAccess): string {
  return state === "accepted"
    ? state
    : [state.toUpperCase(), ...(reason === null ? [] : [reason])].join(": ");
}

function primaryText(primary: DatabaseNode | undefined): string {
  if (primary === undefined) return "NONE";
  return primary.unseen_s === undefined ? primary.host : `unknown; it was ${primary.host}`;
}

function shardingRows({ sharding = "none", weight }: DatabaseAccess): (readonly [string, string])[] {
  if (sharding === "none") return [];
  return [["sharding", weight === undefined ? sharding : `${sharding}, weight ${weight}`]];
}

function storageRows(
  { disk_bytes: reserved, extensions = [], locale }: DatabaseAccess,
  primary: DatabaseNode | undefined,
): (readonly [string, string])[] {
  if (reserved === undefined) return [];
  const { data_bytes: data = null, wal_bytes: wal } = primary ?? {};
  const used = wal === undefined ? "" : `, ${bytes(data)} of data and ${bytes(wal)} of WAL`;
  return [
    ["disk", `${bytes(reserved)} reserved${used}`],
    ...(locale === undefined ? [] : [["locale", locale] as const]),
    ...(extensions.length === 0 ? [] : [["extensions", extensions.join(", ")] as const]),
  ];
}

function failoverRows({ no_failover: gap }: DatabaseAccess): (readonly [string, string])[] {
  return [
    [
      "failover",
      gap === null ? "automatic" : `WARNING: the loss of a host can stop all writes, because ${gap}`,
    ],
  ];
}

function stateText({ state, sync, is_primary: isPrimary, unseen_s: unseenS }: DatabaseNode): string {
  if (unseenS !== undefined)
    return unseenS === null ? "unknown" : `unknown, last seen ${formatDuration(unseenS * 1000)} ago`;
  if (sync !== undefined) return sync.summary;
  return isPrimary && state === "waits" ? "primary, refusing writes" : STATES[state];
}

function nodesTable({ nodes, unit }: DatabaseAccess): string {
  const behind = ({ lag, lag_s: seconds, unreplayed_bytes: unreplayed = 0 }: DatabaseNode): string => {
    if (lag === null) return "-";
    if (lag + unreplayed === 0) return "0";
    const amount = unit === "bytes" ? bytes(lag + unreplayed) : `${lag} ${unit}`;
    return seconds === null ? amount : `${amount}, ${seconds.toFixed(1)} s`;
  };
  return table(
    ["HOST", "ADDRESS", "STATE", "LAG", "DATA", "VERSION"],
    nodes.map((node) => [
      node.host,
      node.address,
      stateText(node),
      behind(node),
      bytes(node.data_bytes),
      node.version?.replace(/^tarantool /i, "") ?? "-",
    ]),
  );
}

/** Empty until the first primary has been replaced. */
function historyTable({ history }: DatabaseAccess): string {
  if (!history.some(({ event }) => event === "demoted")) return "";
  const rows = history.map(({ at_ms: at, host, event, reason }) => [formatTime(at), host, event, reason]);
  return table(["TIME", "PRIMARY", "EVENT", "REASON"], rows);
}

/** Describes the data that would be lost if the primary's host failed. */
function riskOf(
  { at_risk: risk, unit, promise: durability, nodes, engine, port }: DatabaseAccess,
  primary: DatabaseNode | undefined,
): string {
  // An engine without quorum writes acknowledges before it replicates, so only writes through the proxy port are safe.
  if (risk === 0 && durability === "safe" && traitsOf(engine)?.hasQuorum === false)
    return `nothing, provided that applications write through port ${port} and not directly to a replica`;
  if (risk === 0 && durability === "safe")
    return "nothing: writes are acknowledged only after they are replicated";
  if (risk === 0) return "only the most recent writes: another replica is caught up";
  if (risk !== null) return `${unit === "bytes" ? bytes(risk) : `${risk} ${unit}`} not yet replicated`;
  if (nodes.length === 1) return "all writes since the last backup: there is no other replica";
  return primary === undefined || primary.state === "silent"
    ? "unknown"
    : "all writes since the last backup: no replica is replicating from the primary";
}

function backupText({ backup }: DatabaseAccess, nowMs: number): string {
  if (backup === null) return "none yet";
  const { newest_ms: newest, error, late } = backup;
  const lastBackup = newest === null ? "none yet" : `${formatTime(newest)}, ${agoText(nowMs - newest)}`;
  return [lastBackup, ...(late ? ["LATE"] : []), ...(error === null ? [] : [error])].join(": ");
}

function agoText(ms: number): string {
  const minutes = Math.max(0, Math.round(ms / 60_000));
  if (minutes < 120) return `${minutes} min ago`;
  return minutes < 48 * 60 ? `${Math.round(minutes / 60)} h ago` : `${Math.round(minutes / 1440)} days ago`;
}

function aligned(rows: readonly (readonly [string, string])[]): string {
  const width = Math.max(0, ...rows.map(([word]) => word.length)) + 2;
  return rows.map(([word, text]) => escapeControls(`${word.padEnd(width)}${text}`)).join("\n");
}
