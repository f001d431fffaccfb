import { writeFileSync } from "node:fs";

/** Records why an instance is about to be stopped. Never throws, so that a full disk cannot prevent the stop. */
export function writeStopMarker(path: string, text = ""): void {
  try {
    writeFileSync(path, text, { mode: 0o600 });
  } catch {
    // Without the stop marker file, the instance appears to have exited on its own.
  }
}
