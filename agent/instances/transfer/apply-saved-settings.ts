import { requireInstance } from "#agent/instances/path-component-validation.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { SavedSettings } from "#shared/contract/saved-settings.ts";
import { restoreSettings } from "#shared/manifest/saved-specs.ts";
import { mapValues, reencrypted, type ValueCipher } from "#shared/model/workload-values.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const SUBMIT_TIMEOUT_MS = 10_000;

/** Gives a new instance the settings that have arrived with the disks of an export or a backup. */
export async function applySavedSettings(
  {
    registry,
    cipher,
  }: { readonly registry: Pick<Registry, "state" | "submit">; readonly cipher: ValueCipher },
  uuid: string,
  saved: SavedSettings,
  { appendLog }: Pick<HostTask, "appendLog">,
): Promise<void> {
  const settings = mapValues(saved, (value) => reencrypted(value, cipher));
  const { commands, log } = restoreSettings(registry.state, requireInstance(registry, uuid), settings);
  for (const command of commands) {
    await submitOrThrow(registry, command, { timeoutMs: SUBMIT_TIMEOUT_MS });
  }
  for (const line of log) appendLog(line);
}
