from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("board", "0003_submissions_and_claims"),)
    operations = (
        migrations.DeleteModel("Mailed"),
        migrations.RemoveField("job", "listed"),
        migrations.RemoveField("search", "saved"),
    )
