import type { Clock } from "#agent/ports/clock.ts";

export interface TimedCall {
  /** The name of the method whose call was timed. */
  readonly call: string;
  readonly args: readonly unknown[];
  readonly seconds: number;
  readonly ok: boolean;
}

/** Wraps an object to report the duration of each method call, including any promise that it returns. */
export function timedCalls<T extends object>(
  target: T,
  clock: Pick<Clock, "monotonicMs">,
  onCall: (call: TimedCall) => void,
): T {
  return new Proxy(target, {
    get: (of, key): unknown => {
      const value: unknown = Reflect.get(of, key, of);
      if (typeof value !== "function") return value;
      if (typeof key === "symbol") return value.bind(of) as unknown;
      return (...args: unknown[]): unknown => {
        const sinceMs = clock.monotonicMs();
        const finish = (ok: boolean): void =>
          onCall({ call: key, args, seconds: (clock.monotonicMs() - sinceMs) / 1000, ok });
        try {
          const result: unknown = Reflect.apply(value, of, args);
          if (result instanceof Promise)
            result.then(
              () => finish(true),
              () => finish(false),
            );
          else finish(true);
          return result;
        } catch (error) {
          finish(false);
          throw error;
        }
      };
    },
  });
}
