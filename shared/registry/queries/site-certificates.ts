import { secretContext } from "#shared/registry/records/secret.ts";
import {
  ACCOUNT_CONTEXT,
  ACME_ACCOUNT_ID,
  certificateContext,
  type AcmeAccount,
} from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { certificateSourcesOf, type Site } from "./sites.ts";

type Accounts = Pick<RegistryState, "acmeAccounts">;

/** The arguments with which `Secrets.open` returns the value. */
export interface EncryptedValue {
  readonly ciphertext: string;
  readonly context: string;
}

/** Returns the host names that need a certificate by ACME. */
export function acmeNamesOf(sites: readonly Site[]): ReadonlySet<string> {
  const sources = [...certificateSourcesOf(sites)];
  return new Set(sources.flatMap(([name, secret]) => (secret === null ? name : [])));
}

export function acmeAccountOf({ acmeAccounts }: Accounts): AcmeAccount | null {
  return acmeAccounts.get(ACME_ACCOUNT_ID) ?? null;
}

/** Returns what follows the token in the response to an HTTP-01 challenge; null while there is no account. */
export function challengeThumbprintOf(state: Accounts): string | null {
  return acmeAccountOf(state)?.thumbprint ?? null;
}

/** Returns a host name's chain and key, as PEM in base64: from the secret, or without one as obtained by ACME. */
export function storedCertificateOf(
  { secrets, siteCertificates }: Pick<RegistryState, "secrets" | "siteCertificates">,
  name: string,
  secret: string | null,
): EncryptedValue | null {
  const stored = secret === null ? siteCertificates.get(name)?.issued : secrets.get(secret);
  const context = secret === null ? certificateContext(name, "issued") : secretContext(secret);
  return stored === undefined ? null : { ciphertext: stored.ciphertext, context };
}

/** Yields the account's key and the keys of all certificates and orders. `name` is null for the account. */
export function* acmeKeysOf(
  state: Accounts & Pick<RegistryState, "siteCertificates">,
): Generator<EncryptedValue & { readonly name: string | null }> {
  const account = acmeAccountOf(state);
  if (account !== null) yield { name: null, ciphertext: account.ciphertext, context: ACCOUNT_CONTEXT };
  for (const [name, record] of state.siteCertificates)
    for (const part of ["issued", "order"] as const) {
      const ciphertext = record[part]?.ciphertext;
      if (ciphertext !== undefined) yield { name, ciphertext, context: certificateContext(name, part) };
    }
}
