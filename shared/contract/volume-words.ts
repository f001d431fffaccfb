import type { VolumeMount, VolumeSummary } from "./volumes.ts";

// How the CLI and the dashboard describe volumes.

export function volumeStateWord({ state, resynced_percent: percent }: VolumeSummary): string {
  return state === "resyncing" && percent !== null ? `resyncing ${percent} %` : state.replace("_", " ");
}

/** Describes a mount, such as `uploads at /data (read-only)`. */
export function describeMount(subject: string, { path, subpath, read_only }: VolumeMount): string {
  const notes = [...(subpath === null ? [] : [`subpath ${subpath}`]), ...(read_only ? ["read-only"] : [])];
  return `${subject} at ${path}${notes.length === 0 ? "" : ` (${notes.join("; ")})`}`;
}
