{{template "trouble views" .}};

INSERT INTO {{.Database}}.schema_migrations (version) SELECT 18;
