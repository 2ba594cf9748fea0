"""`compact_imports` changes the whole process, so each test runs in a new interpreter."""

import subprocess
import sys
import textwrap


def run_program(program: str) -> list[str]:
    source = "import gc\nfrom cloudless.adapters.host.import_tuning import compact_imports\n" + textwrap.dedent(program)
    result = subprocess.run([sys.executable, "-c", source], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout.splitlines()


def test_functions_lose_their_annotations_at_the_next_collection_but_classes_keep_them():
    program = """
        with compact_imports():
            from cloudless.core.record_declaration import Declaration
            gc.collect()
            print(Declaration.build_key.__annotations__)
        print(Declaration.__annotations__["name"])
    """
    assert run_program(program) == ["{}", "str"]


def test_a_library_can_read_its_annotations_until_the_imports_have_finished():
    program = """
        with compact_imports():
            def convert(value: int): ...
            gc.collect()
            print(list(convert.__annotations__))
        print(list(convert.__annotations__))
    """
    assert run_program(program) == ["['value']", "[]"]


def test_garbage_is_freed_and_later_objects_are_collected_as_usual():
    program = """
        import weakref
        with compact_imports():
            during = weakref.ref(type("Garbage", (), {}))
        print(during())
        later = type("Later", (), {})
        gc.collect()
        after = weakref.ref(later)
        del later
        gc.collect()
        print(after())
    """
    assert run_program(program) == ["None", "None"]
