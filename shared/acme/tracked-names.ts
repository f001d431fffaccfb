import type { EpochMs } from "#shared/lib/time.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { SITE_CERTIFICATES_MAX } from "#shared/registry/limits.ts";
import { acmeNamesOf } from "#shared/registry/queries/site-certificates.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** How long a certificate is kept after its last site, so that a site that comes back orders nothing. */
export const UNUSED_MS_MAX = 30 * 86_400_000;
const NAMES_PER_COMMAND_MAX = 256;

/**
 * Returns the command that brings the certificates' records in line with the sites, or null if they are. If the
 * table is full, the longest unused records make room.
 */
export function trackNames(
  state: Readonly<RegistryState>,
  now: EpochMs,
): CommandOf<"acme.track_names"> | null {
  const names = acmeNamesOf(sitesOf(state));
  const { siteCertificates: records } = state;
  const all = [...records.values()];
  const added = [...names].filter((name) => !records.has(name));
  const excess = records.size + added.length - SITE_CERTIFICATES_MAX;
  const obsolete = all
    .filter(({ name, isUsed }) => !isUsed && !names.has(name))
    .toSorted((a, b) => a.changedAt - b.changedAt)
    .filter(({ changedAt }, i) => i < excess || now - changedAt >= UNUSED_MS_MAX);
  const dropped = namesIn(obsolete);
  const unused = namesIn(all.filter(({ name, isUsed }) => isUsed && !names.has(name)));
  const used = [
    ...namesIn(all.filter(({ name, isUsed }) => !isUsed && names.has(name))),
    ...added.slice(0, SITE_CERTIFICATES_MAX - records.size + dropped.length),
  ].slice(0, NAMES_PER_COMMAND_MAX);
  const isEmpty = used.length + unused.length + dropped.length === 0;
  return isEmpty ? null : { type: "acme.track_names", used, unused, dropped, at: now };
}

/** Returns the command that records the loss or the return of one certificate's key, or null if there is none. */
export function trackLostKeys(
  { siteCertificates }: Readonly<RegistryState>,
  isLost: (ciphertext: string) => boolean,
): CommandOf<"acme.mark_key"> | null {
  for (const { name, issued, order, isKeyLost = false } of siteCertificates.values()) {
    const [isIssuedLost, isOrderLost] = [issued, order].map(
      (one) => one !== undefined && isLost(one.ciphertext),
    );
    if (isOrderLost === true) return { type: "acme.mark_key", name, is_lost: true };
    if (isIssuedLost !== isKeyLost) return { type: "acme.mark_key", name, is_lost: !isKeyLost };
  }
  return null;
}

function namesIn(records: readonly { readonly name: string }[]): string[] {
  return records.slice(0, NAMES_PER_COMMAND_MAX).map(({ name }) => name);
}
