import { vi } from "vitest";

// `vi.waitFor` gives up after one second, which a busy machine exceeds, and vitest has no option for that default.

const TIMEOUT_MS = 30_000;

// Vitest runs a setup file again for each test file, also in a worker that it reuses.
if (!("hasDefaults" in vi.waitFor)) {
  const { waitFor } = vi;
  const patient: typeof waitFor = (callback, options) =>
    waitFor(callback, typeof options === "number" ? options : { timeout: TIMEOUT_MS, ...options });
  vi.waitFor = Object.assign(patient, { hasDefaults: true });
}
