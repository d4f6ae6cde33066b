//! Methods of `CatalogView` that the test catalogs of the planner, the executor and DDL share.

/// A session that has every privilege, and no policies, extensions or user-defined collations.
macro_rules! permissive_session {
    () => {
        fn read_literal(
            &self,
            type_oid: Oid,
            text: &str,
            modifier: i32,
        ) -> SqlResult<types::Datum> {
            functions::input_output::input(self.evaluation(), type_oid, text, modifier)
        }

        fn check_schema_usage(&self, _: Option<&str>) -> SqlResult<()> {
            Ok(())
        }

        fn has_extension(&self, _: &str, _: &str) -> bool {
            false
        }

        fn policies(
            &self,
            _: &catalog::Relation,
            _: Option<Oid>,
        ) -> SqlResult<Option<Vec<catalog::row_security::Policy>>> {
            Ok(None)
        }

        fn check_execute(&self, _: &functions::FunctionDef) -> SqlResult<()> {
            Ok(())
        }

        fn find_collation(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
            functions::collations::by_name(name)
                .filter(|_| schema.is_none_or(|schema| schema == "pg_catalog"))
        }

        fn collation(&self, _: Oid) -> Option<&catalog::collations::Collation> {
            None
        }

        fn database(&self) -> Option<&catalog::Database> {
            None
        }
    };
}

/// A catalog without user-defined functions and operators.
#[allow(unused_macros, reason = "the tests of DDL have a real catalog")]
macro_rules! built_in_routines_only {
    () => {
        fn routines(&self, _: Option<&str>, _: &str) -> Vec<functions::FunctionRef> {
            Vec::new()
        }

        fn operators(&self, _: Option<&str>, _: &str) -> Vec<functions::OperatorDef> {
            Vec::new()
        }

        fn function(&self, function: Oid) -> Option<functions::FunctionRef> {
            functions::tables::function(function).map(functions::FunctionRef::BuiltIn)
        }

        fn catalog_snapshot(&self) -> &catalog::Catalog {
            static EMPTY: std::sync::LazyLock<catalog::Catalog> =
                std::sync::LazyLock::new(catalog::Catalog::default);
            &EMPTY
        }

        fn lookup_path(&self) -> Vec<Oid> {
            vec![catalog::PG_CATALOG]
        }
    };
}
