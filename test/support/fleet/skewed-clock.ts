// Preloaded into an agent by `skewedClockEnv` (agent-processes.ts) to simulate clock skew. SIGUSR2 advances the monotonic clock by a
// minute, so that tests need not wait.

const AHEAD_MS = Number(process.env["CLOCK_AHEAD_MS"] ?? 0);
const LEAP_MS = 61_000;

const now = Date.now;
Date.now = () => now() + AHEAD_MS;

let leaptMs = 0;
const elapsed = performance.now.bind(performance);
performance.now = () => elapsed() + leaptMs;
process.on("SIGUSR2", () => {
  leaptMs += LEAP_MS;
});
