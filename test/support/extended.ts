/**
 * Whether to run the long forms of tests: more repetitions, and variants of behaviour that a shorter test covers.
 * `npm run test:extended` sets this.
 */
export const IS_EXTENDED = process.env["MUSTER_TEST_EXTENDED"] === "1";
