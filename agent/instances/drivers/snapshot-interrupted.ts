/** A snapshot gave way to an operation on the instance, or found it starting or exiting. It can be repeated soon. */
export class SnapshotInterrupted extends Error {}
