import { Type, type Static } from "typebox";

import { LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { about, Name } from "./manifest-fields.ts";

const Text = Type.String();

export const GROUP_LOG_CURSOR_CHARS_MAX = 6000;

export const GroupLogQuery = Type.Object({
  lines: Type.Optional(
    Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX, description: "For each instance. Default: 50." }),
  ),
  host: Type.Optional(Name),
  removed: Type.Optional(
    Type.Enum(["recent", "all"], {
      description: "Which removed instances a request without a cursor includes. Default: recent.",
    }),
  ),
  cursor: Type.Optional(Type.String({ maxLength: GROUP_LOG_CURSOR_CHARS_MAX, pattern: "^[\\w.-]+$" })),
});
export type GroupLogQuery = Static<typeof GroupLogQuery>;

export const InstanceOutput = Type.Object({
  name: Text,
  uuid: Text,
  host: Text,
  removed_at_ms: about(Nullable(Type.Integer()), "Null while the instance is on this host."),
  text: Text,
  cursor: about(Text, "Continues this instance's log in `GET /logs/{uuid}`."),
  error: about(Nullable(Text), "Why the output could not be read."),
});
export type InstanceOutput = Static<typeof InstanceOutput>;

export const GroupLog = Type.Object({
  instances: about(Type.Array(InstanceOutput), "Removed instances come first."),
  cursor: Text,
  more: about(Type.Boolean(), "Whether a request with the cursor would get further output at once."),
});
export type GroupLog = Static<typeof GroupLog>;
