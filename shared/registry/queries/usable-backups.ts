import {
  chooseBackup,
  type BackupChoice,
  type BackupOwner,
  type Findings,
} from "#shared/lib/backup-choice.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isOwnBackup, ownerOfBackup, type BackupOrigin } from "./backup-ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";

// Which backups of one database or instance the cluster relies on.

type State = Pick<RegistryState, "cluster" | "members">;
type Listed = BackupOrigin & Findings;

/** Returns the backup that the schedule and status count, among those of one subject in any order. */
export function newestUsableBackup<B extends Listed>(state: State, backups: readonly B[]): B | undefined {
  return chooseBackup(newestFirst(backups.filter((one) => isOwnBackup(state, one)))).backup;
}

/** Chooses the backup for a restore by name: `newestUsableBackup`, or else another cluster's. Its log counts as part of it. */
export function backupToRestore<B extends Listed & Pick<DatabaseBackup, "span">>(
  state: State,
  backups: readonly B[],
): BackupChoice<B> {
  const latestFirst = backups.toSorted((a, b) => (b.span?.untilMs ?? b.at) - (a.span?.untilMs ?? a.at));
  return chooseBackup(latestFirst.map((one) => ({ ...one, owner: ownerOfBackup(state, one) })));
}

/** Returns the backup that an earlier attempt of a job has saved. Job numbers repeat in other incarnations. */
export function backupOfJob<B extends Listed & Pick<StoredBackup, "job">>(
  state: State,
  backups: readonly B[],
  job: number,
): B | undefined {
  return backups.find(
    (one) => one.job === job && one.authenticated !== false && ownerOfBackup(state, one) === "own",
  );
}

/** Returns the fields of an API listing that say whether a backup can be relied on. */
export function standingOf(
  state: State,
  backup: Listed,
): { readonly owner: BackupOwner } & Pick<StoredBackup, "authenticated" | "problem"> {
  const { authenticated, problem } = backup;
  return {
    owner: ownerOfBackup(state, backup),
    ...(authenticated !== undefined && { authenticated }),
    ...(problem !== undefined && { problem }),
  };
}

/** Makes a restore task verify the manifest again, because the store may change after the listing. */
export function authenticationOf({ authenticated }: Pick<StoredBackup, "authenticated">): {
  readonly authenticated?: true;
} {
  return authenticated === true ? { authenticated } : {};
}

function newestFirst<B extends Listed>(backups: readonly B[]): B[] {
  return backups.toSorted((a, b) => b.at - a.at);
}
