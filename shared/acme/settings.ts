import { CLUSTER_SCOPE, settingId } from "#shared/registry/queries/settings.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export const DEFAULT_DIRECTORY = "https://acme-v02.api.letsencrypt.org/directory";
export const ACCEPT_TERMS_COMMAND = "muster config set acme.accept_terms=on";

export interface AcmeSettings {
  readonly directory: string;
  /** No CA is contacted without this. */
  readonly acceptsTerms: boolean;
  readonly email: string | null;
}

/** These settings exist only for the whole cluster, so that a change of leader cannot change the CA. */
export function acmeSettingsOf({ settings }: Pick<RegistryState, "settings">): AcmeSettings {
  const text = (key: string): string | null => {
    const value = settings.get(settingId({ scope: CLUSTER_SCOPE, key }))?.value;
    return typeof value === "string" ? value : null;
  };
  return {
    directory: text("acme.directory") ?? DEFAULT_DIRECTORY,
    acceptsTerms: text("acme.accept_terms") === "on",
    email: text("acme.email"),
  };
}

/** Names the CA for a message. */
export function describeCa({ directory }: Pick<AcmeSettings, "directory">): string {
  return directory === DEFAULT_DIRECTORY ? "Let's Encrypt" : `the CA at ${directory}`;
}
