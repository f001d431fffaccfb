import type { HostTask } from "#agent/ports/jobs.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { LOGIN_FIELDS, type ReplicaLogins } from "#shared/registry/records/database-node.ts";
import type { DatabasePatch } from "#shared/registry/reducers/database-patch.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

export interface CommitDeps {
  readonly registry: Registry;
  readonly logins: Pick<Logins, "open" | "encrypt" | "status">;
}

/** A change of a database whose logins are still in clear text. */
export interface ClearPatch extends Omit<DatabasePatch, "logins"> {
  readonly logins?: readonly ReplicaLogins[];
}

/**
 * Encrypts the logins of a task's change, and commits it. The registry rejects it if the job has changed, so it cannot
 * take effect after a timeout or rollback.
 */
export async function commitChange(
  { registry, logins }: CommitDeps,
  task: HostTask,
  { logins: clear = [], ...fields }: ClearPatch,
): Promise<void> {
  const encrypted = await Promise.all(clear.map((one) => encryptLogins(logins, one, task.signal)));
  await commitPatch(registry, task, { ...fields, ...(encrypted.length > 0 && { logins: encrypted }) });
}

/** Like `commitChange`, for a change without logins in clear text. */
export async function commitPatch(
  registry: Pick<Registry, "state" | "submit">,
  { job, signal }: HostTask,
  patch: DatabasePatch,
): Promise<void> {
  const id = String(job);
  signal.throwIfAborted();
  const expect = { topic: "jobs", id, version: versionOf(registry.state, "jobs", id) } as const;
  await submitOrThrow(registry, { type: "database.change", ...patch }, { signal, expect });
}

async function encryptLogins(logins: CommitDeps["logins"], clear: ReplicaLogins, signal: AbortSignal) {
  const encrypted: NonNullable<DatabasePatch["logins"]>[number] = { uuid: clear.uuid };
  for (const field of LOGIN_FIELDS) {
    const login = clear[field];
    if (login !== undefined) encrypted[field] = await logins.encrypt(login, clear.uuid, signal, field);
  }
  return encrypted;
}
