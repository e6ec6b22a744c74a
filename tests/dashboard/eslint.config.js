// Rules for the dashboard and its tests. Paths are relative to the root of the repository.

import js from "@eslint/js";

const MARKUP = "/innerHTML|outerHTML|insertAdjacentHTML/i";

export default [
  { ignores: ["**/vendor/"] },
  js.configs.recommended,
  {
    rules: {
      // The type check finds these, and knows the globals.
      "no-undef": "off",
      eqeqeq: ["error", "smart"],
      "prefer-const": "error",
      "no-restricted-syntax": [
        "error",
        {
          selector: `Identifier[name=${MARKUP}], TemplateElement[value.raw=${MARKUP}]`,
          message: "Names and contents come from users, and must never be parsed as HTML.",
        },
      ],
    },
  },
];
