import { useEffect, useRef, useState } from "preact/hooks";

import type { BootstrapResponse, BootstrapStep, RecoveryOutline } from "#shared/contract/bootstrap.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { call, detectAppStage, logIn, ApiError } from "#web/data/api-client.ts";
import { capitalize, formatList } from "#web/data/formatting.ts";
import { Field, readForm, type FormValues } from "#web/components/form-fields.tsx";
import { CopyableText } from "#web/components/small-display-components.tsx";

import { PreLoginLayout } from "./login.tsx";

const BOOTSTRAP = "/v1/bootstrap";
const VALIDATION_DEBOUNCE_MS = 500;

const BOOTSTRAP_ACTIONS = {
  create_cluster: {
    name: "Create",
    about: "Start a new cluster with this host.",
    submit: "Create the cluster",
  },
  join_cluster: {
    name: "Join",
    about: "Add this host to an existing cluster.",
    submit: "Join the cluster",
  },
  recover_cluster: {
    name: "Recover",
    about: "Recover a lost cluster from a backup.",
    submit: "Recover the cluster",
  },
} as const;
type BootstrapAction = keyof typeof BOOTSTRAP_ACTIONS;

/** Labels of the bootstrap steps whose API names are not self-explanatory. */
const STEP_LABELS: Readonly<Record<string, string>> = {
  hash: "hash password",
  found: "create registry",
  survey: "find recovery source",
};

/** Form fields are named after the corresponding API request fields. */
const [NAME, USER, PASSWORD] = ["cluster.name", "credentials.username", "credentials.password"];
const [TOKEN, FILE, ZONE] = ["credentials.token", "recovery_filename", "node.identity.rack_id"];

type Validation =
  | { readonly is: "open" | "checking" }
  | { readonly is: "good"; readonly plan: RecoveryOutline | null }
  | { readonly is: "bad"; readonly text: string; readonly field: string | undefined };

/** The setup screen of an agent that is not in a cluster yet. */
export function FirstRun() {
  const [action, setAction] = useState<BootstrapAction>("create_cluster");
  const [refusal, setRefusal] = useState<string | null>(null);
  useEffect(() => {
    // Validate an empty request to find out whether this browser is allowed to bootstrap the host.
    call({ method: "POST", path: `${BOOTSTRAP}/validate/create_cluster`, body: {} }).catch(
      (error: unknown) => {
        if (error instanceof ApiError && error.status === 403) setRefusal(error.message);
      },
    );
  }, []);
  return (
    <PreLoginLayout title="Welcome to muster" about={`${location.hostname} is not in a cluster yet.`}>
      {refusal === null ? (
        <>
          <div class="segments" role="radiogroup" aria-label="Setup action">
            {(Object.keys(BOOTSTRAP_ACTIONS) as BootstrapAction[]).map((one) => (
              <label key={one}>
                <input type="radio" name="way" checked={one === action} onChange={() => setAction(one)} />
                {BOOTSTRAP_ACTIONS[one].name}
              </label>
            ))}
          </div>
          <p class="muted">{BOOTSTRAP_ACTIONS[action].about}</p>
          <BootstrapForm key={action} way={action} />
        </>
      ) : (
        <>
          <p class="note warn">{capitalize(refusal)}.</p>
          <p>You can also create a cluster in a terminal on the host, then reload this page and log in:</p>
          <CopyableText text="sudo muster up" what="the command" />
        </>
      )}
    </PreLoginLayout>
  );
}

function BootstrapForm({ way }: { readonly way: BootstrapAction }) {
  const [validation, setValidation] = useState<Validation>({ is: "open" });
  const [steps, setSteps] = useState<readonly BootstrapStep[] | null>(null);
  /** Timer id of the setup form's latest validation request, used to ignore responses to older ones. */
  const timer = useRef(0);
  const cancelValidation = (): void => {
    clearTimeout(timer.current);
    timer.current = 0;
  };
  useEffect(() => cancelValidation, []);

  const check = (form: HTMLFormElement): void => {
    cancelValidation();
    const values = readForm(form);
    setValidation({ is: "checking" });
    const validate = async (): Promise<void> => {
      const url = `${BOOTSTRAP}/validate/${way}`;
      const found = await call<RecoveryOutline | null>({
        method: "POST",
        path: url,
        body: bodyOf(way, values),
      }).then((plan): Validation => ({ is: "good", plan }), failedValidation);
      // Do not show an error for a field that is still empty.
      const isEarly = found.is === "bad" && fieldIn(form, found.field)?.value === "";
      if (timer.current === own) setValidation(isEarly ? { is: "open" } : found);
    };
    const own = window.setTimeout(() => void validate(), VALIDATION_DEBOUNCE_MS);
    timer.current = own;
  };

  const start = async (values: FormValues): Promise<void> => {
    cancelValidation();
    setSteps([]);
    try {
      await call({ method: "POST", path: `${BOOTSTRAP}/${way}`, body: bodyOf(way, values) });
      await waitUntilMember(setSteps);
      await (way === "create_cluster"
        ? logIn(values(USER), values(PASSWORD)).catch(detectAppStage)
        : detectAppStage());
    } catch (error) {
      setValidation(failedValidation(error));
    }
    setSteps(null);
  };

  const isFieldError =
    validation.is === "bad" && [NAME, USER, PASSWORD, TOKEN, FILE, ZONE].includes(validation.field ?? "");
  const field = (name: string) => ({
    name,
    fault:
      validation.is === "bad" && validation.field === name
        ? capitalize(validation.text.replace(`${name}: `, ""))
        : undefined,
  });
  return (
    <form
      class="stack"
      onInput={(event) => check(event.currentTarget)}
      onSubmit={(event) => {
        event.preventDefault();
        if (steps === null) void start(readForm(event.currentTarget));
      }}
    >
      {way === "create_cluster" && (
        <>
          <Field label="Cluster name" {...field(NAME)} placeholder="prod.example.com" />
          <Field label="Administrator" {...field(USER)} autocomplete="username" />
          <Field label="Password" {...field(PASSWORD)} type="password" autocomplete="new-password" />
        </>
      )}
      {way === "join_cluster" && (
        <Field
          label="Join command or token"
          {...field(TOKEN)}
          hint="From “Add hosts” in the cluster's dashboard."
        />
      )}
      {way === "recover_cluster" ? (
        <Field label="Backup file" {...field(FILE)} hint="The path of the file on this host." />
      ) : (
        <Field
          label="Zone (optional)"
          {...field(ZONE)}
          required={false}
          hint="This host's failure domain, such as its rack."
        />
      )}
      <div role="status">
        {steps === null ? (
          <ValidationNote finding={validation} isAtField={isFieldError} />
        ) : (
          <p class="note busy">
            Working… {steps.map(({ name }) => STEP_LABELS[name] ?? name.replace("_", " ")).join(", ")}
          </p>
        )}
      </div>
      <button class="primary" aria-disabled={steps !== null}>
        {BOOTSTRAP_ACTIONS[way].submit}
      </button>
    </form>
  );
}

function ValidationNote(props: { readonly finding: Validation; readonly isAtField: boolean }) {
  const { finding, isAtField } = props;
  if (finding.is === "bad")
    return <p class="note bad">{isAtField ? "Correct the marked field." : capitalize(finding.text)}</p>;
  if (finding.is !== "good")
    return (
      <p class="note quiet">
        {finding.is === "open" ? "The agent validates the form as you type." : "Checking…"}
      </p>
    );
  if (finding.plan === null) return <p class="note good">All checks pass.</p>;
  const { chosen, rejoin, losses } = finding.plan;
  return (
    <div class="note warn stack">
      <p>
        {chosen.cluster_name} will be restored to its state as of {new Date(chosen.time).toLocaleString()}.
        {rejoin.length > 0 && ` ${formatList(rejoin.map(({ name }) => name))} must join again.`}
      </p>
      {losses.map((loss) => (
        <p key={loss}>{capitalize(loss)}</p>
      ))}
    </div>
  );
}

function fieldIn(form: HTMLFormElement, name = ""): HTMLInputElement | null {
  return form.elements.namedItem(name) as HTMLInputElement | null;
}

function failedValidation(error: unknown): Validation {
  return { is: "bad", text: errorMessage(error), field: error instanceof ApiError ? error.field : undefined };
}

function bodyOf(action: BootstrapAction, values: FormValues): object {
  if (action === "recover_cluster") return { recovery_filename: values(FILE) };
  const node = values(ZONE) === "" ? {} : { node: { identity: { rack_id: values(ZONE) } } };
  if (action === "join_cluster")
    return { ...node, credentials: { token: values(TOKEN).trim().split(/\s+/).at(-1) } };
  return {
    ...node,
    cluster: { name: values(NAME) },
    credentials: { username: values(USER), password: values(PASSWORD) },
  };
}

async function waitUntilMember(onSteps: (steps: readonly BootstrapStep[]) => void): Promise<void> {
  for (let query = ""; ;) {
    const response = await call<BootstrapResponse>({ method: "GET", path: BOOTSTRAP + query }).catch(
      (error: unknown) => {
        // A 401 or no response means that the bootstrap succeeded: a member requires authentication, and may have a new
        // certificate that the browser does not trust.
        if (error instanceof ApiError && (error.status === 401 || error.status === 0)) return null;
        throw error;
      },
    );
    if (response === null) return;
    const { state, steps = [], error_details, error_code, reason } = response.bootstrap_status;
    if (state === "completed") return;
    if (state === "error" || state === "idle")
      throw new Error(error_details?.message ?? error_code ?? reason);
    onSteps(steps);
    query = `?wait=1s&state=${state}`;
  }
}
