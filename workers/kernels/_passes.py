"""Cheaper type inference and lowering for code that indexes arrays and counts no references.

The results are those of Numba's own passes, without the instructions that LLVM would have to remove again.

Without this module, compiling all kernels takes 1.5 times the CPU time, which is why it is worth its reliance
on internals of Numba.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from numba.core import cgutils, compiler_machinery, ir, lowering, typed_passes, types
from numba.np import arrayobj

_SIGNATURES: dict[tuple[Any, ...], Any] = {}


class MemoizedTyping:
    """A typing context that resolves each operator or cast once per argument types."""

    def __init__(self, context: Any) -> None:
        self._context = context

    def __getattr__(self, name: str) -> Any:
        """Delegate everything else."""
        return getattr(self._context, name)

    def resolve_function_type(self, func: Any, args: Any, kws: Any) -> Any:
        """Return the signature of a call, or None."""
        if kws or isinstance(func, types.Dispatcher):
            return self._context.resolve_function_type(func, args, kws)
        key = (func, *args)
        if _SIGNATURES.get(key) is None:
            _SIGNATURES[key] = self._context.resolve_function_type(func, args, kws)
        return _SIGNATURES[key]


class _LeanLower(lowering.Lower):
    def init(self) -> None:
        """Keep arguments, and other variables that only the first block assigns, off the stack."""
        super().init()
        targets = {
            label: [assign.target.name for assign in block.find_insts(ir.Assign)]
            for label, block in self.blocks.items()
        }
        counts = Counter(name for names in targets.values() for name in names)
        self._singly_assigned_vars.update(name for name in targets[min(targets)] if counts[name] == 1)

    def delvar(self, name: str) -> None:
        """Do nothing: there is no reference to release, and clearing a tuple of arrays takes much code."""

    def lower_getitem(self, resty: Any, expr: Any, value: Any, index: Any, signature: Any) -> Any:
        if not self._is_simple_access(value, index):
            return super().lower_getitem(resty, expr, value, index, signature)
        array = self.typeof(value.name)
        item = arrayobj.load_item(self.context, self.builder, array, self._item_pointer(value, index))
        return self.context.cast(self.builder, item, array.dtype, resty)

    def lower_setitem(self, target_var: Any, index_var: Any, value_var: Any, signature: Any) -> Any:
        if not self._is_simple_access(target_var, index_var):
            return super().lower_setitem(target_var, index_var, value_var, signature)
        array, given = self.typeof(target_var.name), signature.args[2]
        item = self.context.cast(self.builder, self._cast_var(value_var, given), given, array.dtype)
        pointer = self._item_pointer(target_var, index_var)
        return arrayobj.store_item(self.context, self.builder, array, item, pointer)

    def _is_simple_access(self, array_var: Any, index_var: Any) -> bool:
        array = self.typeof(array_var.name)
        return (
            isinstance(array, types.Array)
            and (array.ndim, array.layout) == (1, "C")
            and isinstance(array.dtype, types.Number)
            and isinstance(self.typeof(index_var.name), types.Integer)
        )

    def _item_pointer(self, array_var: Any, index_var: Any) -> Any:
        """Address an item without copying the array's descriptor to the stack, as Numba does per access."""
        builder, array = self.builder, self.loadvar(array_var.name)
        model = self.context.data_model_manager[self.typeof(array_var.name)]
        length = builder.extract_value(array, [model.get_field_position("shape"), 0])
        index = arrayobj.fix_integer_index(
            self.context, builder, self.typeof(index_var.name), self.loadvar(index_var.name), length
        )
        if self.context.enable_boundscheck:
            cgutils.do_boundscheck(self.context, builder, index, length)
        return builder.gep(model.get(builder, array, "data"), [index])


@compiler_machinery.register_pass(mutates_CFG=True, analysis_only=False)
class LeanLowering(typed_passes.NativeLowering):
    """Replaces Numba's lowering pass."""

    _name = "pubsub_cluster_lowering"

    @property
    def lowering_class(self) -> Any:
        """The class that turns Numba IR into LLVM IR."""
        return _LeanLower
