import { shellQuote, cliNameOrId } from "#shared/lib/human-readable-format.ts";
import type { RemedyAction, RemedyCall } from "#shared/model/issues.ts";

// Remedies that the API can execute. Each defines a CLI command together with its equivalent API calls.

const NATIVE = "/muster/v1";

export interface Remedy {
  readonly command: string;
  readonly action: RemedyAction;
}

interface Named {
  readonly name: string;
  readonly uuid: string;
}

type ActionText = Pick<RemedyAction, "label" | "done"> & Partial<Pick<RemedyAction, "role" | "warning">>;

function remedy(command: string, text: ActionText, ...calls: RemedyCall[]): Remedy {
  return { command: `muster ${command}`, action: { role: "operator", warning: null, ...text, calls } };
}

const cliName = ({ name, uuid }: Named): string => cliNameOrId(name, uuid);
const setPath = ({ uuid }: Named): string => `${NATIVE}/databases/sets/${encodeURIComponent(uuid)}`;
const instancePath = ({ uuid }: Named): string => `${NATIVE}/instances/${encodeURIComponent(uuid)}`;
const groupPath = ({ uuid }: Named): string => `${NATIVE}/elastic-clusters/${encodeURIComponent(uuid)}`;

/** Resolves a cluster split by dissolving the side of the agent that receives the request. */
export function yieldTo(other: string): Remedy {
  return remedy(
    "cluster yield",
    {
      label: "Discard this side",
      done: "This side of the split was discarded; its hosts must join the cluster again",
      role: "admin",
      warning: `The side with ${other} is kept. The host that you are connected to and all other hosts on its side leave the cluster. Their changes since the split remain only in a backup on each host.`,
    },
    { method: "POST", path: `${NATIVE}/cluster/yield` },
  );
}

export function undrain(host: Named): Remedy {
  return remedy(
    `undrain ${cliName(host)}`,
    { label: "Put back in service", done: `${host.name} is back in service` },
    {
      method: "PUT",
      path: `${NATIVE}/hosts/${encodeURIComponent(host.uuid)}/role`,
      body: { role: "regular" },
    },
  );
}

export function changeAddress(host: Named, addr: string): Remedy {
  return remedy(
    `address ${cliName(host)} ${shellQuote(addr)}`,
    {
      label: `Use ${addr}`,
      done: `${host.name} has the address ${addr}`,
      role: "admin",
      warning: `The database replicas on ${host.name} restart, and so do its instances that use a database or an address.`,
    },
    { method: "PATCH", path: `${NATIVE}/members/${encodeURIComponent(host.uuid)}`, body: { addr } },
  );
}

export function allowFailover(): Remedy {
  return remedy(
    "cluster set --automatic-failover on",
    {
      label: "Turn failover on",
      done: "Automatic failover is on",
      role: "admin",
      warning:
        "This setting applies to all databases. A failover loses the writes that have not been replicated.",
    },
    { method: "PATCH", path: `${NATIVE}/cluster`, body: { settings: { automatic_failover: true } } },
  );
}

export function reinitializeReplica(
  replica: Named & { readonly hostname: string },
  set: { readonly uuid: string; readonly name?: string },
): Remedy {
  const database = set.name ?? set.uuid;
  const { hostname, name, uuid } = replica;
  // The replica's own name is used only for an unnamed set: after a rename, another database may have it.
  return remedy(
    `databases resync ${cliNameOrId(`${hostname}:${set.name ?? name}`, uuid)}`,
    {
      label: "Resync replica",
      done: `The replica of ${database} on ${hostname} was resynced from the primary`,
      warning: `The replica of ${database} on ${hostname} will be resynced from the primary. Data that only this replica has is removed from the database and retained on its host.`,
    },
    {
      method: "POST",
      path: `${NATIVE}/databases/${encodeURIComponent(uuid)}/renew`,
      body: { keep_copy: true },
    },
  );
}

export function switchPrimary(set: Named): Remedy {
  return remedy(
    `databases switchover ${cliName(set)}`,
    { label: "Switch over", done: `Database ${set.name} has a new primary` },
    { method: "POST", path: `${setPath(set)}/switch`, body: {} },
  );
}

export function scaleDatabase(set: Named, replicas: number): Remedy {
  return remedy(
    `databases scale ${cliName(set)} ${replicas}`,
    { label: `Scale to ${replicas} replicas`, done: `Database ${set.name} has ${replicas} replicas` },
    { method: "POST", path: `${setPath(set)}/scale`, body: { replicas } },
  );
}

export function raiseMemoryLimit(set: Named, mebibytes: number): Remedy {
  return remedy(
    `databases change ${cliName(set)} --memory ${mebibytes}M`,
    {
      label: `Raise memory to ${mebibytes} MiB`,
      done: `${set.name} may use ${mebibytes} MiB`,
      role: "admin",
    },
    { method: "PATCH", path: setPath(set), body: { memory_mb: mebibytes } },
  );
}

export function raiseDiskReservation(set: Named, gibibytes: number): Remedy {
  return remedy(
    `databases change ${cliName(set)} --disk ${gibibytes}G`,
    { label: `Reserve ${gibibytes} GiB`, done: `${set.name} reserves ${gibibytes} GiB`, role: "admin" },
    { method: "PATCH", path: setPath(set), body: { disk_mb: gibibytes * 1024 } },
  );
}

export function backUp(set: Named): Remedy {
  return remedy(
    `databases backup ${cliName(set)}`,
    { label: "Back up now", done: `${set.name} is backed up` },
    { method: "POST", path: `${NATIVE}/databases/${encodeURIComponent(set.uuid)}/backup` },
  );
}

export function recreateDisks(instance: Named): Remedy {
  const path = instancePath(instance);
  return remedy(
    `instances rebuild ${cliName(instance)}`,
    {
      label: "Rebuild with empty disks",
      done: `${instance.name} has new disks`,
      warning: `${instance.name} starts with empty disks in place of the missing ones. Their data is permanently lost. If the missing disks can be mounted or restored, do that instead.`,
    },
    // The stop job fails because of the missing disks, but still stops the instance.
    { method: "POST", path: `${path}/stop`, may_fail: true },
    { method: "POST", path: `${path}/rebuild`, body: {} },
    { method: "POST", path: `${path}/start` },
  );
}

export function moveToReplica(instance: Named): Remedy {
  return remedy(
    `instances move ${cliName(instance)}`,
    { label: "Move to its replica", done: `${instance.name} was moved` },
    { method: "POST", path: `${instancePath(instance)}/move`, body: {} },
  );
}

export function restart(instance: Named): Remedy {
  return remedy(
    `instances restart ${cliName(instance)}`,
    { label: "Restart", done: `${instance.name} was restarted` },
    { method: "POST", path: `${instancePath(instance)}/restart`, body: {} },
  );
}

export function catchUp(instance: Named): Remedy {
  return remedy(
    `instances replica ${cliName(instance)}`,
    { label: "Sync disk replica", done: `The disk replica of ${instance.name} is up to date` },
    { method: "POST", path: `${instancePath(instance)}/replica`, body: {} },
  );
}

export function rebuildDiskReplica(instance: Named): Remedy {
  return remedy(
    `instances replica ${cliName(instance)} --elsewhere`,
    { label: "Rebuild disk replica", done: `The disk replica of ${instance.name} is up to date` },
    { method: "POST", path: `${instancePath(instance)}/replica`, body: { mode: "move" } },
  );
}

export function restartGroup(group: Named): Remedy {
  return remedy(
    `scaling-groups restart ${cliName(group)}`,
    { label: "Restart in batches", done: `${group.name} was restarted` },
    { method: "POST", path: `${groupPath(group)}/restart` },
  );
}

export function recoverNodes(cluster: Named): Remedy {
  return remedy(
    `scaling-groups recover ${cliName(cluster)}`,
    {
      label: "Recover",
      done: `${cluster.name} is being recovered`,
      warning: `Failed instances of ${cluster.name} may be replaced by new ones. The data on a replaced instance's disks is lost.`,
    },
    { method: "POST", path: `${groupPath(cluster)}/recover` },
  );
}

/** The remedy that enables a service cluster. `binary` disambiguates it; null if its name is unique. */
export function enableServices(
  { name, id }: { readonly name: string; readonly id: number },
  binary: string | null,
): Remedy {
  const which = binary === null ? "" : `--binary=${shellQuote(binary)} `;
  return remedy(
    `services enable ${which}${name.startsWith("-") ? "-- " : ""}${shellQuote(name)}`,
    { label: "Enable", done: `Service group ${name} is enabled` },
    { method: "PATCH", path: `${NATIVE}/service-clusters/${id}`, body: { disabled: false } },
  );
}

export function retryCertificate(name: string): Remedy {
  return remedy(
    `certificates retry ${shellQuote(name)}`,
    { label: "Try again", done: `The certificate of ${name} is ordered as soon as the CA's limits allow` },
    { method: "POST", path: `${NATIVE}/certificates/${encodeURIComponent(name)}/retry` },
  );
}
