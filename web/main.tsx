import { render } from "preact";

import { App } from "./app.tsx";
import { keepFocus } from "./restore-focus.ts";
import "./styles/design-tokens.css";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/components.css";
import "./styles/visualizations.css";

keepFocus();
render(<App />, document.body);
