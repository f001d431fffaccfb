import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "cluster">;

/** How long the former CA stays trusted after a switch, so that a host that was down can still be reached. */
export const FORMER_AUTHORITY_MS = 86_400_000;

/** Returns the PEM chains of the CAs that a renewal trusts besides the issuing one. */
export function overlappingChainsOf({ cluster }: State): string[] {
  return [cluster?.nextAuthority, cluster?.formerAuthority].flatMap((one) => one?.certificate ?? []);
}

/** Returns the file that clients should trust, with the issuing CA first. Undefined if there is no CA yet. */
export function caBundleOf(state: State): string | undefined {
  return state.cluster?.authority?.certificate.concat(...overlappingChainsOf(state));
}
