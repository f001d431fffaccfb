import { render } from "preact";

import { App } from "./app.tsx";
import { keepFocus } from "./restore-focus.ts";
import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/parts.css";
import "./styles/figures.css";

keepFocus();
render(<App />, document.body);
