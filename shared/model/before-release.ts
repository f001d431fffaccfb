// `before_release` runs as a one-off instance. Its metadata says so, and whether its host has started it.

/** The time limit for a standalone instance's command. A scaling group has its `timeout_s`. */
export const BEFORE_RELEASE_TIMEOUT_S = 3600;

/** The metadata key with the name of the group or instance whose release is prepared. */
export const ONE_OFF_OWNER = "before_release";
/** The metadata key that the host sets before it starts the command. No host starts it after that. */
export const ONE_OFF_STARTED = "before_release_started";

/** Returns whose `before_release` an instance runs, or undefined if it is no one-off instance. */
export function oneOffOwnerOf({
  metadata,
}: {
  readonly metadata: Readonly<Record<string, string>>;
}): string | undefined {
  return metadata[ONE_OFF_OWNER];
}
