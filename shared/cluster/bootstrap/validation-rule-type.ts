/** One validation check: whether it failed, the bootstrap API field name, and the requirement. */
export type Rule = readonly [wrong: boolean, field: string, rule: string];
