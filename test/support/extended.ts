/**
 * Whether to run the long forms of tests: more seeds, repetitions and variants than `.ci/run` has time for.
 * `npm run test:extended` sets this.
 */
export const IS_EXTENDED = process.env["MUSTER_TEST_EXTENDED"] === "1";
