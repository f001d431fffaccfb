export interface CompletedRequest {
  /** API dialect, such as `redis`, `orchestrator` or `native`. `none` if no route matched. */
  readonly dialect: string;
  readonly method: string;
  /** Path pattern of the route, or undefined if none matched. */
  readonly route?: string | undefined;
  readonly status: number;
  readonly seconds: number;
}

/** Records the durations of agent operations. Labels must come from code, never from API callers. */
export interface Timings {
  /** Records a finished command. `refused`: the registry rejected it. `failed`: there was no response. */
  recordCommit(outcome: "done" | "refused" | "failed", seconds: number): void;
  recordControllerRun(controller: string, seconds: number): void;
  /** Records how long the registry took to respond to a controller's command. */
  recordControllerChange(controller: string, seconds: number): void;
  recordDriverCall(
    driver: string,
    call: string,
    result: { readonly seconds: number; readonly ok: boolean },
  ): void;
}

/** The agent's metrics, for a monitoring system to scrape. */
export interface Metrics {
  readonly contentType: string;
  /** Returns all current metrics in the Prometheus text format. */
  render(): Promise<string>;
  recordRequest(request: CompletedRequest): void;
}
