// Package access tests roles, tenants, TLS and the limits of the API, with real clients, the real server and the real engine.
package access
