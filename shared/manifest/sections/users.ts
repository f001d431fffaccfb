import { userNameRule } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import { invalid } from "#shared/manifest/draft.ts";
import { compact, diff, sortedMap, stepsOf, type Section, type Values } from "#shared/manifest/section.ts";
import { findUserByName, usersByUid } from "#shared/registry/queries/users.ts";
import { storedScopeOf } from "#shared/model/user-roles.ts";

/** A manifest holds no passwords. The job runs as its user, so it changes neither that user's role nor deletes them. */
export const usersSection: Section = {
  key: "users",
  export: ({ view }) =>
    sortedMap(usersByUid(view.registry).map(({ name, role, deploys }) => [name, compact({ role, deploys })])),
  *apply(draft, { users = {} }) {
    for (const [given, { role = "viewer", deploys: scope }] of Object.entries(users)) {
      const path = ["users", given];
      const existing = findUserByName(draft.state.users, given);
      if (scope !== undefined && role !== "deployer")
        throw invalid([...path, "deploys"], "is only for the role deployer");
      const rights = { role, ...(role === "deployer" && { deploys: storedScopeOf(scope) }) };
      const fields = diff<Values>(existing && { role: existing.role, deploys: existing.deploys }, rights);
      if (fields.length === 0) continue;
      const { name = given } = existing ?? {};
      const rule = existing === null ? userNameRule(name) : null;
      if (rule !== null) throw invalid(path, `the name ${rule}`);
      if (name === draft.options.by)
        throw invalid(path, "you cannot change your own role; use `muster users role`");
      if (existing === null)
        draft.notes.push(`User ${name} cannot log in until \`muster users password\` sets a password.`);
      const steps = stepsOf([{ type: "user.declare", name, ...rights }]);
      yield draft.add({
        action: existing ? "change" : "create",
        kind: "user",
        name,
        fields,
        path,
        steps,
      });
    }
  },
  *prune(draft, { users = {} }) {
    const listed = new Set(Object.keys(users).map((name) => findUserByName(draft.state.users, name)?.name));
    for (const { name } of usersByUid(draft.state).filter((one) => !listed.has(one.name))) {
      const steps = stepsOf([{ type: "user.declare", name, role: null }]);
      if (name === draft.options.by)
        draft.notes.push(`User ${name} is not deleted, because you are logged in as that user.`);
      else yield draft.add({ action: "delete", kind: "user", name, fields: [], path: ["users"], steps });
    }
  },
};
