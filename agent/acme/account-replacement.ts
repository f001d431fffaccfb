import type { AcmeFailure } from "#agent/ports/acme.ts";
import { acmeSettingsOf } from "#shared/acme/settings.ts";
import { acmeAccountOf } from "#shared/registry/queries/site-certificates.ts";
import { ACCOUNT_CONTEXT, type AcmeAccount } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { failureOf } from "./ca-problems.ts";
import { generateKey, thumbprintOf } from "./keys.ts";
import { commit, decryptPem, encryptPem, type AttemptDeps } from "./order-attempt.ts";

/**
 * Gives the cluster a new account. One whose key has leaked is deactivated first, because the CA remembers which names
 * it has validated. Rejects while that may still succeed.
 */
export async function replaceAccount(
  deps: AttemptDeps,
  state: Readonly<RegistryState>,
  signal: AbortSignal,
): Promise<void> {
  const [{ directory }, former, key] = [acmeSettingsOf(state), acmeAccountOf(state), generateKey()];
  const failure = former?.leak === undefined ? null : await deactivate(deps, former, signal);
  // A CA that the cluster has left may be gone for good.
  if (failure?.isFinal === false && former?.directory === directory) {
    const { reason } = failure;
    await commit(deps, { type: "acme.deactivation_failed", thumbprint: former.thumbprint, reason }, signal);
    throw new Error(`cannot deactivate the ACME account: ${reason}`);
  }
  if (failure !== null) deps.log.warn({ reason: failure.reason }, "the former ACME account stays active");
  await commit(deps, {
    type: "acme.set_account",
    directory,
    thumbprint: thumbprintOf(key),
    ciphertext: await encryptPem(deps, key, ACCOUNT_CONTEXT),
    instead_of: former?.thumbprint ?? null,
    ...(failure !== null && { deactivation_failure: failure.reason }),
  });
}

async function deactivate(
  deps: AttemptDeps,
  account: AcmeAccount,
  signal: AbortSignal,
): Promise<AcmeFailure | null> {
  const { directory, ciphertext, ordersRefilledAt } = account;
  // An account that has never placed an order has validated nothing, and may not even be registered.
  if (ordersRefilledAt === 0) return null;
  if (deps.isLost(ciphertext)) return failureOf("its key is lost", true);
  const accountKey = decryptPem(deps, ciphertext, ACCOUNT_CONTEXT);
  return deps.client.deactivateAccount({ directory, email: null, accountKey }, signal);
}
