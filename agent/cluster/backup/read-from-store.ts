import { readFile } from "node:fs/promises";
import { isAbsolute, join } from "node:path";

import { authenticatingStore } from "#agent/lib/backup-store/authenticating-store.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LoginKeyBackup } from "#agent/ports/database-logins.ts";
import type { ReadStoredBackup } from "#agent/ports/registry-backup.ts";
import {
  chooseStoredBackup,
  mostTrusted,
  recoveryWarnings,
} from "#shared/cluster/bootstrap/choose-stored-backup.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { parseBackupKeys } from "#shared/lib/backup-encryption-keys.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { parseS3Credentials } from "#shared/lib/s3-credentials.ts";
import {
  parseS3Endpoint,
  S3_DEFAULTS,
  type RecoveryStore,
  type RegistryBackup,
} from "#shared/model/registry-backups.ts";
import { byNewestBackup } from "#shared/registry/queries/registry-backups.ts";
import { unpackBackup } from "./serialization.ts";
import {
  fetchFiles,
  keyIdOf,
  LOGIN_KEYS_FILE,
  makeStaging,
  REGISTRY_BACKUPS,
  REGISTRY_FILE,
} from "./stored-files.ts";

const DENIED = /InvalidAccessKeyId|SignatureDoesNotMatch|AccessDenied|ExpiredToken|InvalidToken|status 403/;

interface Deps {
  readonly clock: Clock;
  readonly loginKeys: Pick<LoginKeyBackup, "import">;
}

/** Returns the function with which a recovery reads a registry backup from a store that the request names. */
export function storedBackupReader(deps: Deps, { dataDir }: { readonly dataDir: string }): ReadStoredBackup {
  return async (request, clusterName, signal) => {
    const keys =
      request.encryption_key === undefined ? null : parsed("encryption_key", request, parseBackupKeys);
    const opened = await openStore(deps, { ...locationOf(request), keepMs: 0, dataDir }, REGISTRY_BACKUPS);
    const store = keys === null ? opened : authenticatingStore(deps, opened, async () => keys);
    const all = await store.list(signal).catch((error: unknown) => {
      signal.throwIfAborted();
      const cause = errorMessage(error);
      if (DENIED.test(cause)) throw invalid("s3_key", `the object store rejects these credentials: ${cause}`);
      throw invalid(null, `${store.location} cannot be read: ${cause}`);
    });
    const chosen = chooseStoredBackup(all, { clusterName, id: request.backup });
    if (typeof chosen === "string") throw invalid(null, `${store.location} ${chosen}`);
    const { id, keyId } = chosen;
    const isNamed = request.backup !== undefined;
    const series = all.filter(({ clusterId }) => clusterId === chosen.clusterId).toSorted(byNewestBackup);
    requireKeyOf(chosen, keys, "");
    // A key file from before a rotation must not select an old backup.
    if (!isNamed)
      requireKeyOf(series[0] ?? chosen, keys, `; --backup ${id} selects the newest one that it opens`);

    const trusted = isNamed ? series : mostTrusted(series);
    await using staging = await makeStaging(dataDir);
    try {
      await fetchFiles(store, chosen, { directory: staging.path, keys: async () => keys ?? [] }, signal);
      const read = (name: string) => readFile(join(staging.path, name));
      const loginKeys =
        keyId === null ? null : (await read(LOGIN_KEYS_FILE)).toString().split("\n").filter(Boolean);
      const { head, state } = unpackBackup(await read(REGISTRY_FILE));
      const isAsDescribed = head.index === chosen.index && head.incarnation === chosen.incarnation;
      if (!isAsDescribed && !isNamed && trusted.length > 1)
        throw new Error("its backup.json has been changed");
      return {
        head,
        state,
        warnings: recoveryWarnings(all, chosen, { isNamed }),
        path: `${store.location.replace(/\/$/, "")}/${id}`,
        lastIncarnation: mostTrusted(series)[0]?.incarnation ?? chosen.incarnation,
        restoreLoginKeys: loginKeys && (() => deps.loginKeys.import(loginKeys)),
      };
    } catch (error) {
      signal.throwIfAborted();
      const previous = trusted[trusted.indexOf(chosen) + 1];
      const hint = previous === undefined ? "" : `; --backup ${previous.id} selects the one before`;
      throw invalid(null, `backup ${id} cannot be read: ${errorMessage(error)}${hint}`);
    }
  };
}

function requireKeyOf({ id, keyId }: RegistryBackup, keys: readonly string[] | null, hint: string): void {
  if (keyId === null) return;
  if (keys === null)
    throw invalid("encryption_key", `backup ${id} is encrypted; give the backup key with --backup-key-file`);
  if (!keys.map(keyIdOf).includes(keyId))
    throw invalid(
      "encryption_key",
      `backup ${id} was encrypted with another backup key than the given one${hint}`,
    );
}

function locationOf(request: RecoveryStore): Pick<BackupStoreSetting, "place" | "bucket"> {
  const { path, s3_endpoint, s3_bucket: bucket } = request;
  if (path !== undefined) {
    if ((s3_endpoint ?? bucket) !== undefined) throw invalid("path", "cannot be combined with a bucket");
    if (!isAbsolute(path)) throw invalid("path", "must be absolute");
    return { place: path };
  }
  if (s3_endpoint === undefined || bucket === undefined || request.s3_key === undefined)
    throw invalid(null, "needs either a path, or an S3 endpoint, bucket and key");
  const endpoint = parseS3Endpoint(s3_endpoint);
  if (typeof endpoint === "string") throw invalid("s3_endpoint", endpoint);
  const { s3_prefix: prefix = S3_DEFAULTS.prefix, s3_region: region = S3_DEFAULTS.region } = request;
  const access = { keyFile: "", credentials: parsed("s3_key", request, parseS3Credentials) };
  return {
    place: "",
    bucket: { endpoint, bucket, prefix, region, inHostName: request.s3_address === "host", ...access },
  };
}

function parsed<T extends object>(
  field: "s3_key" | "encryption_key",
  request: RecoveryStore,
  parse: (bytes: Uint8Array) => T | string,
): T {
  const value = parse(Buffer.from(request[field] ?? ""));
  if (typeof value === "string") throw invalid(field, value);
  return value;
}

function invalid(field: keyof RecoveryStore | null, rule: string): AppError {
  return new AppError("config_error", { field: `recovery_store${field === null ? "" : `.${field}`}`, rule });
}
