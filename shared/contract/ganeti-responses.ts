import { Type } from "typebox";

// The parts of Ganeti's responses that the CLI reads.

const Text = Type.String();

/** Instances or networks. The CLI prints their other fields unread. */
export const GanetiObjects = Type.Array(Type.Object({ uuid: Text }));

/** Ganeti's error body. Some characters in `message` are escaped as HTML entities. */
export const GanetiErrorBody = Type.Object({ code: Type.Number(), message: Text });
