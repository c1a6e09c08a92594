{{define "sync to disk"}}fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1{{end -}}

-- ClickHouse acknowledges an insert that is only in the page cache, which a power loss empties. These tables sync the files of
-- a new part, its directory, and each merged part, as that replaces older rows. Samples and usage are too many to wait for.
ALTER TABLE {{.Database}}.service_allocations{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_allocation_details{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_conflicts{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.recommendation_signals{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_trouble{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_settings{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_advice{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_group_advice{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_recommendations{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_recommendation_history{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_recommendation_records{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_recommendation_limits{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_recommendation_groups{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.service_runs{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

ALTER TABLE {{.Database}}.schema_migrations{{.OnCluster}} MODIFY SETTING {{template "sync to disk"}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 11;
