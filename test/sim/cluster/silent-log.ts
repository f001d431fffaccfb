import type { Log } from "#agent/ports/log.ts";

export class SilentLog implements Log {
  trace(): void {}
  debug(): void {}
  info(): void {}
  warn(): void {}
  error(): void {}
  audit(): void {}
  child(): Log {
    return this;
  }
}
