// Switch between the light and dark themes. The console follows the system setting unless the user selects a theme.

const NAME = "cloudless-theme";
const THEMES = ["auto", "light", "dark"];

export function init(button) {
  let now = THEMES.includes(localStorage.getItem(NAME)) ? localStorage.getItem(NAME) : "auto";
  const show = () => {
    document.documentElement.dataset.theme = now;
    button.textContent = { auto: "◐ Auto", light: "○ Light", dark: "● Dark" }[now];
    button.setAttribute("aria-label", `${button.textContent}: switch the theme`);
    button.title = "Switch between the system, light and dark themes";
  };
  button.addEventListener("click", () => {
    now = THEMES[(THEMES.indexOf(now) + 1) % THEMES.length];
    localStorage.setItem(NAME, now);
    show();
  });
  show();
}
