//! Volatile WITH queries that use columns of an outer query.
//!
//! All readers must see the same rows, and the next outer row needs new ones. So the query that has the WITH clause first
//! collects the rows in an array, and each reader unnests that.

use types::{SqlResult, SqlType, oid};

use super::Binder;
use super::cte::CteKind;
use super::select::BoundQuery;
use crate::expression::{ExecParameter, Expr, SubPlanKind};
use crate::logical::{ColumnId, Join, Logical, Output};
use crate::plan::{JoinKind, SetCall};

const UNNEST: types::Oid = 2_331;

#[derive(Clone)]
pub struct CteBuffer {
    /// The column that holds the array, and its value.
    array: (ColumnId, Expr),
    /// The level at which that column is available.
    level: usize,
    columns: Vec<(String, SqlType)>,
}

impl Binder<'_> {
    pub(super) fn buffer(
        &mut self,
        query: BoundQuery,
        parameters: Vec<(ExecParameter, Expr)>,
        columns: Vec<(String, SqlType)>,
    ) -> CteBuffer {
        let (rows, _) = self.single_record(query);
        let ty = SqlType::new(oid::RECORD_ARRAY);
        let value = self.subplan(SubPlanKind::Array { element: oid::RECORD }, rows, parameters, ty);
        CteBuffer {
            array: (self.columns.add("rows", ty), value),
            level: self.levels.len() - 1,
            columns,
        }
    }

    pub(super) fn read_buffer(&mut self, buffer: CteBuffer) -> SqlResult<BoundQuery> {
        if buffer.level >= self.levels.len() {
            return Err(super::unsupported("outer-level aggregate cannot use a nested CTE", 0));
        }
        let array = self.bring_in(buffer.level, self.columns.column(buffer.array.0), 0);
        let record = SqlType::new(oid::RECORD);
        let function = functions::tables::function(UNNEST).expect("unnest is built in");
        let call = SetCall {
            function: function.into(),
            arguments: vec![array],
            argument_types: vec![oid::RECORD_ARRAY],
            columns: vec![record],
        };
        let row = self.columns.add("row", record);
        let (mut items, mut outputs) = (Vec::new(), Vec::new());
        for (index, (name, ty)) in buffer.columns.into_iter().enumerate() {
            let id = self.columns.add(&name, ty);
            items
                .push((id, Expr::Field { operand: Box::new(self.columns.column(row)), index, ty }));
            outputs.push(Output { name, id });
        }
        let input = Logical::Function { calls: vec![call], ordinality: false, columns: vec![row] };
        Ok(BoundQuery { input: input.projected(items), outputs })
    }

    /// Makes `query` fill the buffers of the WITH queries from position `first` on before it runs.
    pub(super) fn add_buffers(&self, query: &mut Logical, first: usize) {
        // Barriers keep the planner from moving the array into a loop.
        let apart = |input: Logical| Logical::Barrier { input: Box::new(input) };
        for cte in self.ctes[first..].iter().rev() {
            if let CteKind::Buffered(buffer) = &cte.kind {
                let left = Logical::one_row().projected(vec![buffer.array.clone()]);
                let right = apart(std::mem::replace(query, Logical::one_row()));
                *query = apart(Logical::Join(Box::new(Join {
                    kind: JoinKind::Inner,
                    left,
                    right,
                    on: Vec::new(),
                })));
            }
        }
    }
}
