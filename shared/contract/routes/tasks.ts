import { Type } from "typebox";

import { ExecRequest } from "#shared/contract/instances.ts";
import { LogPiece, LogQuery } from "#shared/contract/issues-and-diagnostics.ts";
import { RunView, TaskList, TaskView } from "#shared/contract/tasks.ts";
import { Nullable } from "#shared/model/nullable.ts";

const RunParams = Type.Object({ run: Type.Integer({ minimum: 1 }) });

/** The native routes for tasks, and for commands that run in a scaling group's release. */
export const TASK_ROUTES = {
  "GET /tasks": { response: { 200: TaskList } },
  "GET /tasks/:task": { response: { 200: TaskView } },
  "DELETE /tasks/:task": {},
  "POST /tasks/:task/runs": { response: { 201: RunView } },
  "POST /elastic-clusters/:id/runs": { response: { 201: RunView } },
  "GET /runs/:run": { params: RunParams, response: { 200: RunView } },
  "GET /runs/:run/log": {
    params: RunParams,
    querystring: Type.Pick(LogQuery, ["lines", "cursor"]),
    response: { 200: Type.Pick(LogPiece, ["text", "cursor"]) },
  },
  "POST /runs/:run/stop": { params: RunParams, response: { 200: RunView } },
  "POST /runs/:run/attach": {
    params: RunParams,
    body: ExecRequest,
    response: { 200: Type.Object({ session: Nullable(Type.String()), run: RunView }) },
  },
};
