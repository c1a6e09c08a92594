import { recall, remember } from "./storage";

class Session {
  token = recall("token");
  /** Why the sign-in form is shown, if it is. */
  signedOut = $state<"no token" | "rejected">();

  signIn(token: string, options: { stay: boolean }): void {
    remember("token", token, options.stay ? "localStorage" : "sessionStorage");
    this.token = token;
    this.signedOut = undefined;
  }

  signOut(why: "no token" | "rejected"): void {
    remember("token", "", "localStorage");
    this.token = "";
    this.signedOut ??= why;
  }
}

export const session = new Session();
