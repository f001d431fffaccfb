import type { TestResult } from "#shared/contract/notifications.ts";

export interface Notifications {
  /** Calls each configured URL once, from this host. A failed call is a result. */
  test(): Promise<TestResult[]>;
}
