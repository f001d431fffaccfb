import { expect, test } from "vitest";

import { errorMessage } from "#shared/lib/error-message.ts";

test("returns an error's message, and any other value as text", () => {
  expect([new TypeError("broken"), "text", null].map(errorMessage)).toEqual(["broken", "text", "null"]);
});
