# The HTTP route of each RPC. Run `make generate` after a change.
type: google.api.Service
config_version: 3
http:
  rules:
    - selector: tidemark.v1.RecommendationService.ListRecommendations
      get: /v1/recommendations
    - selector: tidemark.v1.RecommendationService.GetRecommendation
      get: /v1/recommendations/{service=**}
    - selector: tidemark.v1.RecommendationService.WatchRecommendations
      get: /v1/recommendations:watch
    - selector: tidemark.v1.RecommendationService.Evaluate
      post: /v1/evaluations
      body: "*"
    - selector: tidemark.v1.RecommendationService.Enqueue
      post: /v1/queue
      body: "*"
    - selector: tidemark.v1.RecommendationService.BatchEnqueue
      post: /v1/queue:batch
      body: "*"
    - selector: tidemark.v1.RecommendationService.GetSavings
      get: /v1/savings
    - selector: tidemark.v1.RecommendationService.ReportScaling
      post: /v1/reports
      body: "*"
    - selector: tidemark.v1.RecommendationService.DeleteService
      delete: /v1/services/{service=**}
    - selector: tidemark.v1.FleetService.SearchServices
      get: /v1/services
    - selector: tidemark.v1.FleetService.ListTenants
      get: /v1/tenants
    - selector: tidemark.v1.AlertService.ListAlerts
      get: /v1/alerts
    - selector: tidemark.v1.HistoryService.GetHistory
      get: /v1/history/{service=**}
    - selector: tidemark.v1.HistoryService.ListChanges
      get: /v1/changes
    - selector: tidemark.v1.ResizeService.ListResizes
      get: /v1/resizes
    - selector: tidemark.v1.HistoryService.Simulate
      get: /v1/simulations/{service=**}
      additional_bindings:
        - post: /v1/simulations # a policy file is too long for the URL limits of proxies
          body: "*"
    - selector: tidemark.v1.PolicyService.GetPolicy
      get: /v1/policy
    - selector: tidemark.v1.PolicyService.GetServicePolicy
      get: /v1/policies/{service=**}
    - selector: tidemark.v1.OverviewService.ListPolicies
      get: /v1/policy:list
    - selector: tidemark.v1.OverviewService.DiffPolicy
      get: /v1/policy:diff
      additional_bindings:
        - post: /v1/policy:diff # a policy file is too long for the URL limits of proxies
          body: "*"
    - selector: tidemark.v1.OverviewService.ListTotals
      get: /v1/totals
    - selector: tidemark.v1.PoolService.ListPools
      get: /v1/pools
    - selector: tidemark.v1.PoolService.ListPoolHours
      get: /v1/pools:hours
    - selector: tidemark.v1.PoolService.WriteNodes
      post: /v1/nodes
      body: "*"
    - selector: tidemark.v1.QueueService.GetStatus
      get: /v1/status
    - selector: tidemark.v1.QueueService.ListQueueItems
      get: /v1/queue
    - selector: tidemark.v1.RunService.ListRuns
      get: /v1/runs
    - selector: tidemark.v1.RunService.ReportRun
      post: /v1/runs
      body: "*"
    - selector: tidemark.v1.IngestService.WriteSamples
      post: /v1/samples
      body: "*"
    - selector: tidemark.v1.IngestService.WriteUsage
      post: /v1/usage
      body: "*"
    - selector: tidemark.v1.IngestService.WriteSizes
      post: /v1/sizes
      body: "*"
    - selector: tidemark.v1.IngestService.ListSizes
      get: /v1/sizes
    - selector: tidemark.v1.IngestService.FindNodeLabels
      post: /v1/node-labels:find
      body: "*"
    - selector: tidemark.v1.IngestService.ReportComponent
      post: /v1/components
      body: "*"
    - selector: tidemark.v1.SignalService.DiscardSignals
      post: /v1/signals:discard
      body: "*"
    - selector: tidemark.v1.OverrideService.ListOverrides
      get: /v1/overrides
    - selector: tidemark.v1.OverrideService.Hold
      post: /v1/overrides:hold
      body: "*"
    - selector: tidemark.v1.OverrideService.Pin
      post: /v1/overrides:pin
      body: "*"
    - selector: tidemark.v1.OverrideService.Undo
      post: /v1/overrides:undo
      body: "*"
    - selector: tidemark.v1.OverrideService.Release
      post: /v1/overrides:release
      body: "*"
    - selector: tidemark.v1.CallerService.GetCaller
      get: /v1/caller
