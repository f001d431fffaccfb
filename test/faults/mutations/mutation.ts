/** A deliberate fault. Each `find` is one line of code that occurs exactly once in its file, and is replaced by `put`. */
export interface Mutation {
  readonly name: string;
  readonly edits: readonly { readonly file: string; readonly find: string; readonly put: string }[];
}

export interface MutationGroup {
  readonly area: string;
  /** repo-relative test files or directories, all run by `.ci/run` */
  readonly tests: readonly string[];
  readonly mutations: readonly Mutation[];
}
