import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";

const TestResult = Type.Object({
  channel: Type.Enum(["webhook", "heartbeat"]),
  delivered: Type.Boolean(),
  outcome: Type.String({ description: "What happened, for people." }),
  status: Nullable(Type.Integer({ description: "The HTTP status of the receiver's response." })),
  response: Type.String({
    description: "The start of the response's body, with all parts of the URL masked.",
  }),
});
export type TestResult = Static<typeof TestResult>;

export const NotificationTest = Type.Object({
  host: Type.String({ description: "The host that sent the test." }),
  results: Type.Array(TestResult),
});
export type NotificationTest = Static<typeof NotificationTest>;
