// Package scan recommends sizes for all workloads once, without a server that keeps running, and reports what it has found. A service
// here is one container of a workload.
//
// [FromPrometheus], [FromCluster], [FromFiles] and [FromTables] return an [Input]. [Input.Run] evaluates its services as a server would, and
// [Input.Search] selects those of a [Result], from which the [Report] and the estimate of the [Pools] are made.
//
//	prometheus.go  finds a Prometheus, and reads its history; metadata.go adds the labels and annotations that it lacks
//	files.go       reads recorded usage in its place
//	scan.go        runs a server on temporary tables, until every service has been evaluated
//	result.go      selects the services
//	report.go      decides what the report says: its rows and its summary; cell.go has a change of one amount
//	pools.go       estimates what the sizes would do to the bill
//	table.go       prints the report for a terminal
//	page.go        prints it as one HTML file, with the template, style and script in page/
//
// What requests are worth is decided in the package savings, as for every other report.
package scan
