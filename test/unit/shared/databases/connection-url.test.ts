import { expect, test } from "vitest";

import { connectionUrlOf } from "#shared/databases/connection-url.ts";

test.each([
  ["postgres", false, "postgresql://shop:a%2Fb%3F@[::1]:10000/shop?sslmode=disable"],
  ["postgres", null, "postgresql://shop:a%2Fb%3F@[::1]:10000/shop"],
  ["postgres", true, "postgresql://shop:a%2Fb%3F@[::1]:10000/shop?sslmode=require"],
  ["redis", false, "redis://shop:a%2Fb%3F@[::1]:10000"],
  ["redis", true, "rediss://shop:a%2Fb%3F@[::1]:10000"],
  ["tarantool", false, "shop:a%2Fb%3F@[::1]:10000"],
] as const)("the URL of %s, with TLS: %s", (engine, isSecure, url) => {
  expect(connectionUrlOf(engine, "[::1]:10000", { user: "shop", password: "a/b?", isSecure })).toBe(url);
});
