/** What is measured of one answered HTTP request. */
export interface AnsweredRequest {
  /** `redis`, `orchestrator`, `native`, …; `none` where no route was meant. */
  readonly dialect: string;
  readonly method: string;
  /** The pattern of its path, as the code has it; undefined where none was meant. */
  readonly route?: string | undefined;
  readonly status: number;
  readonly seconds: number;
}

/** Is told how long the parts of the agent take for what they do for the cluster. Names come from the code, never from callers. */
export interface Timings {
  /** A command of this agent is over. `refused`: the registry said no; `failed`: no answer came. */
  committed(outcome: "done" | "refused" | "failed", seconds: number): void;
  /** A duty of the leader has looked at the cluster. */
  ran(duty: string, seconds: number): void;
  /** The registry has answered a change that the duty had asked for. */
  changed(duty: string, seconds: number): void;
  /** A driver of a kind of databases or instances has done what it was called for, or failed. */
  called(driver: string, call: string, how: { readonly seconds: number; readonly ok: boolean }): void;
}

/** This agent in numbers, for a monitoring system that asks now and then. */
export interface Metrics {
  /** Media type of what `render` gives. */
  readonly contentType: string;
  /** All numbers as of now, in the text format of Prometheus. */
  render(): Promise<string>;
  answered(request: AnsweredRequest): void;
}
