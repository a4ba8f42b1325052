// ESLint's rules for the console's pages. Apart from the usual ones, they forbid every way in which a string could become markup or code.

import js from "@eslint/js";

const MARKUP = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe", "parseHTMLUnsafe", "createContextualFragment", "parseFromString", "srcdoc", "write", "writeln"];

export default [
  js.configs.recommended,
  {
    linterOptions: { noInlineConfig: true },
    rules: {
      // tsc knows the browser's globals, and checks this.
      "no-undef": "off",
      "eqeqeq": "error",
      "no-var": "error",
      "prefer-const": "error",
      "no-console": "error",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-script-url": "error",
      "max-lines": ["error", 800],
      "max-lines-per-function": ["error", 70],
      "no-restricted-properties": ["error", ...MARKUP.map((property) => ({ property, message: "Describe elements with `h`, which keeps text as text." }))],
      "no-restricted-syntax": ["error", { selector: "Property[key.name='style'], MemberExpression[property.name='style']", message: "Use a class. The content security policy forbids style attributes." }],
    },
  },
];
