import { defineConfig } from "vitest/config";

// The configuration of `npm run golden`, which no set of tests includes.

export default defineConfig({
  root: new URL("../../../..", import.meta.url).pathname,
  test: {
    include: ["test/e2e/upgrade/golden/record.ts"],
    setupFiles: "test/support/fleet/save-logs-on-failure.ts",
    testTimeout: 1_200_000,
    experimental: { viteModuleRunner: false, nodeLoader: false },
  },
});
