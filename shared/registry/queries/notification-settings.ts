import type { RegistryState } from "#shared/registry/state.ts";
import { CLUSTER_SCOPE, settingId } from "./settings.ts";

// These settings exist only for the whole cluster, so that it does not matter which host sends.

type State = Pick<RegistryState, "settings">;

export const CHANNELS = ["webhook", "heartbeat"] as const;
export type Channel = (typeof CHANNELS)[number];

/** The setting that names the secret with a channel's URL. */
export const urlSettingOf = (channel: Channel): string => `notify.${channel}_secret`;

/** Returns the name of the secret with a channel's URL, or null if the channel is off. */
export function urlSecretOf(state: State, channel: Channel): string | null {
  return textOf(state, urlSettingOf(channel));
}

export function notifiesOfWarnings(state: State): boolean {
  return textOf(state, "notify.min_severity") !== "critical";
}

function textOf({ settings }: State, key: string): string | null {
  const value = settings.get(settingId({ scope: CLUSTER_SCOPE, key }))?.value;
  return typeof value === "string" ? value : null;
}
